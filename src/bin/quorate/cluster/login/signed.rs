//! The tokens of PostgreSQL. A token is the time of its end, and a signature of that time and the user.

use super::password::{hex, random_secret};
use crate::cluster::error::ClusterError;
use hmac::{Hmac, KeyInit, Mac};
use quorate::side_files::{Secrets, TOKEN_KEY};
use sha2::Sha256;

/// Makes a token that ends at `expires`, in seconds since 1970. The first one makes the key.
pub fn issue(secrets: &Secrets, user: &str, expires: i64) -> Result<String, ClusterError> {
    Ok(sign(&key_or_new(secrets)?, user.as_bytes(), expires))
}

pub fn key_or_new(secrets: &Secrets) -> Result<String, ClusterError> {
    keys(secrets).next().map_or_else(|| make_key(secrets), Ok)
}

/// Tells keys apart, and reveals nothing about them: it is a token that ended in 1970.
pub fn fingerprint(key: &str) -> String {
    sign(key.trim(), b"", 0)
}

/// The fingerprint of the key that signs new tokens. It is empty if there is none.
pub fn own_fingerprint(secrets: &Secrets) -> String {
    keys(secrets).next().map(|key| fingerprint(&key)).unwrap_or_default()
}

/// Whether this is a token of the user that has not ended. The key is read each time, so removing it ends all tokens.
pub fn is_valid(secrets: &Secrets, user: &[u8], token: &[u8], now: i64) -> bool {
    keys(secrets).any(|key| is_signed(&key, user, token, now))
}

/// Writes a new key into each directory that takes it, so that tokens outlast the loss of a disk.
fn make_key(secrets: &Secrets) -> Result<String, ClusterError> {
    let key = random_secret()?;
    secrets.write(TOKEN_KEY, &format!("{key}\n")).map_err(ClusterError::new)?;
    Ok(key)
}

/// A directory whose disk has failed has none.
fn keys(secrets: &Secrets) -> impl Iterator<Item = String> {
    let files = secrets.read(TOKEN_KEY).into_iter().flatten().flatten();
    // Anybody could sign with a file that was emptied.
    files.map(|file| file.trim().to_owned()).filter(|key| key.len() >= 32)
}

fn mac(key: &str, bytes: &[u8]) -> Hmac<Sha256> {
    #[allow(clippy::expect_used, reason = "HMAC takes a key of any length")]
    Hmac::<Sha256>::new_from_slice(key.as_bytes()).expect("a key of any length").chain_update(bytes)
}

fn sign(key: &str, user: &[u8], expires: i64) -> String {
    format!("{expires}-{}", hex(&mac(key, &[&expires.to_le_bytes(), user].concat()).finalize().into_bytes()))
}

fn is_signed(key: &str, user: &[u8], token: &[u8], now: i64) -> bool {
    let expires = str::from_utf8(token).ok().and_then(|token| token.split_once('-')?.0.parse().ok());
    // Two signatures are compared in constant time, and two texts are not.
    let is_right = |expires| mac(key, sign(key, user, expires).as_bytes()).finalize() == mac(key, token).finalize();
    expires.is_some_and(|expires| now < expires && is_right(expires))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_good_for_one_user_and_key_until_its_end() {
        let token = sign("key", b"ada", 1000);
        for (key, user, token, now, is_good) in [
            ("key", "ada", &*token, 999, true),
            ("key", "ada", &token, 1000, false),
            ("key", "adam", &token, 999, false),
            ("other", "ada", &token, 999, false),
            ("key", "ada", &token.replacen("1000", "2000", 1), 999, false),
            ("key", "ada", &token[..20], 999, false),
            ("key", "ada", "1000-", 999, false),
            ("key", "ada", "", 999, false),
        ] {
            assert_eq!(is_signed(key, user.as_bytes(), token.as_bytes(), now), is_good, "{key} {user} {token} {now}");
        }
    }
}
