//! Checks the variables and the name of a cloud store, because `object_store` panics at a request that it cannot form.
//!
//! A message names a variable, and never repeats its value.

use crate::error::RemoteError;
use object_store::signer::Url;
use std::ffi::OsString;
use std::io::Read;

/// The maximum length of a variable that becomes part of a URL, in bytes.
const ADDRESS_MAX: usize = 2048;
/// The maximum length of any other variable, and of the checked part of a file. It fits into a request when escaped.
const VALUE_MAX: usize = 20_000;
/// The endings of variables that name a file, and of those that no request carries as they are.
const FILES: [&str; 4] = ["_FILE", "SERVICE_ACCOUNT", "_ACCOUNT_PATH", "_APPLICATION_CREDENTIALS"];
const NOT_SENT: [&str; 4] = ["_SECRET_ACCESS_KEY", "_CLIENT_SECRET", "_PROXY_URL", "_PROXY_EXCLUDES"];

/// The names by which messages refer to the settings of one kind of store.
#[derive(Clone, Copy)]
pub struct Vendor {
    /// The prefix of the store's environment variables.
    pub prefix: &'static str,
    pub endpoint: &'static str,
    pub credentials: &'static str,
}

#[cfg(any(test, feature = "backup-s3"))]
pub const S3: Vendor =
    Vendor { prefix: "AWS_", endpoint: "AWS_ENDPOINT", credentials: "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY" };
#[cfg(any(test, feature = "backup-gcs"))]
pub const GCS: Vendor = Vendor {
    prefix: "GOOGLE_",
    endpoint: "GOOGLE_BASE_URL",
    credentials: "GOOGLE_SERVICE_ACCOUNT or GOOGLE_APPLICATION_CREDENTIALS",
};
#[cfg(any(test, feature = "backup-azure"))]
pub const AZURE: Vendor = Vendor {
    prefix: "AZURE_",
    endpoint: "AZURE_STORAGE_ENDPOINT",
    credentials: "AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY",
};

/// The variables that a store reads, with values that are checked.
pub struct StoreSettings {
    pub vendor: Vendor,
    pub all: Vec<(String, String)>,
}

impl StoreSettings {
    /// Takes the variables whose names, in lower case, are keys of the store, and those in `others`.
    pub fn read<Key: std::str::FromStr>(vendor: Vendor, others: &[&str]) -> Result<StoreSettings, RemoteError> {
        let is_key = |name: &str| name.starts_with(vendor.prefix) && name.to_ascii_lowercase().parse::<Key>().is_ok();
        let mut all = Vec::new();
        for (name, value) in std::env::vars_os() {
            if let Some(name) = name.to_str().filter(|name| is_key(name) || others.contains(name)) {
                let refusal = |why| RemoteError::Url(format!("{name} {why}"));
                let value = checked(name, value).map_err(refusal)?;
                check_file(name, &value).map_err(refusal)?;
                all.push((name.to_string(), value));
            }
        }
        Ok(StoreSettings { vendor, all })
    }

    /// Whether to allow plain HTTP because the endpoint starts with `http://`. An `ALLOW_HTTP` variable overrides this.
    #[cfg(any(feature = "backup-s3", feature = "backup-azure"))]
    pub fn implies_http(&self, endpoint: Option<String>) -> bool {
        let is_decided = self.all.iter().any(|(name, _)| name.ends_with("_ALLOW_HTTP"));
        !is_decided && endpoint.is_some_and(|endpoint| endpoint.to_ascii_lowercase().starts_with("http://"))
    }

    /// The error of a store that could not be built. The library's text may repeat the value of a variable.
    pub fn refusal(&self, error: &object_store::Error) -> RemoteError {
        let Vendor { prefix, credentials, .. } = self.vendor;
        let causes = std::iter::successors(Some(error as &dyn std::error::Error), |e| e.source());
        let text: String = causes.map(|cause| cause.to_string()).collect();
        let has = |words: &str| text.contains(words);
        let quoted = self.all.iter().filter(|(_, value)| has(&format!("\"{value}\"")) || has(&format!("'{value}'")));
        let quoted: Vec<&str> = quoted.map(|(name, _)| name.as_str()).collect();
        RemoteError::Url(match () {
            () if has("as Duration") && !quoted.is_empty() => {
                format!("{} is not a duration; write it with a unit, such as 90s or 5m", quoted.join(" or "))
            }
            () if has("as boolean") && !quoted.is_empty() => {
                format!("{} is neither true nor false", quoted.join(" or "))
            }
            () if !quoted.is_empty() => format!("{} has an unknown value; check it", quoted.join(" or ")),
            () if has("Missing AccessKeyId") => "AWS_ACCESS_KEY_ID is missing; set it along with the secret key".into(),
            () if has("Missing SecretAccessKey") => {
                "AWS_SECRET_ACCESS_KEY is missing; set it along with the key ID".into()
            }
            () if has("Account must be") => "AZURE_STORAGE_ACCOUNT_NAME is missing; set it".into(),
            () if has("Invalid Access Key") => "AZURE_STORAGE_ACCOUNT_KEY is not a Base64 key; copy it again".into(),
            () if has("SAS") => "AZURE_STORAGE_SAS_TOKEN is not a shared access signature; copy it again".into(),
            () if has("open service account file") => {
                format!("the file in {credentials} cannot be read; check its path")
            }
            () if has("GCP credential") || has("service account") => {
                format!("the credentials are not a service account key in JSON format; check {credentials}")
            }
            () if has("CA certificates") => {
                "no certificate authority was found; install the system's CA certificates, or check SSL_CERT_FILE and \
                 SSL_CERT_DIR"
                    .into()
            }
            () => format!("the {prefix}* variables are incomplete or wrong; check them"),
        })
    }
}

/// Validates a variable's value. The error is the rest of a sentence that begins with the variable's name.
fn checked(name: &str, value: OsString) -> Result<String, &'static str> {
    let value = value.into_string().map_err(|_| "is not UTF-8; set it again")?;
    let name = name.to_ascii_uppercase();
    let ends = |endings: &[&str]| endings.iter().any(|ending| name.ends_with(ending));
    let is_address = name.contains("_ENDPOINT") && !name.contains("_USE_")
        || ends(&["_BASE_URL", "_STORAGE_URL", "_AUTHORITY_HOST", "_SERVICE_URL"]);
    if ends(&["_SERVICE_ACCOUNT_KEY", "_CA_CERTIFICATE"]) {
        // JSON and PEM have lines.
        check_account(&value)?;
    } else if value.len() > VALUE_MAX {
        return Err("is longer than 20,000 bytes; set it again");
    } else if value.contains(char::is_control) {
        return Err("contains a control character, such as a CRLF line ending; remove it");
    } else if !value.is_ascii() && !ends(&FILES) && !ends(&NOT_SENT) {
        return Err("contains a non-ASCII character, such as a byte order mark or a curly quote; remove it");
    } else if ends(&["_RELATIVE_URI"]) {
        let is_path = value.is_empty() || value.starts_with('/');
        let address = check_address(&format!("http://localhost/{}", value.replace('?', "/")));
        if address.is_err() || !is_path {
            return Err("is not a URL path; it must start with / and contain no spaces");
        }
    } else if ends(&["_FULL_URI"]) {
        check_address(&value.replace('?', "/"))?;
    } else if name.starts_with("GCE_") {
        check_address(&format!("http://{value}")).map_err(|_| "is not a host name; use host[:port]")?;
    } else if is_address {
        check_address(&value)?;
    } else if ends(&["_REGION", "_ACCOUNT_NAME", "_TENANT_ID", "_AUTHORITY_ID"])
        && !value.is_empty()
        && !is_label(&value)
    {
        return Err("contains a character that is not valid in a host name; use only letters, digits and hyphens");
    } else if ends(&["_TIMEOUT", "_INTERVAL"]) && value.split(|c: char| !c.is_ascii_digit()).any(|n| n.len() > 9) {
        return Err("is too long a duration; use a value such as 90s or 5m");
    } else if ends(&["_MAX_FRAME_SIZE"]) && !value.parse().is_ok_and(|size: u32| (1 << 14..1 << 24).contains(&size)) {
        return Err("is not a number from 16384 to 16777215");
    }
    Ok(value)
}

/// Checks those files whose text goes into requests. The client reports a file that cannot be read.
fn check_file(name: &str, path: &str) -> Result<(), &'static str> {
    let text = || {
        let mut bytes = Vec::new();
        // A pipe can be read only once.
        if !std::fs::metadata(path).ok()?.is_file() {
            return None;
        }
        std::fs::File::open(path).ok()?.take(VALUE_MAX as u64).read_to_end(&mut bytes).ok()?;
        Some(String::from_utf8_lossy(&bytes).into_owned())
    };
    let is_odd = |text: String| !text.is_ascii() || text.contains(char::is_control);
    if name.ends_with("SERVICE_ACCOUNT") || name.ends_with("_ACCOUNT_PATH") {
        check_account(&text().unwrap_or_default())
    } else if name.ends_with("_AUTHORIZATION_TOKEN_FILE") && text().is_some_and(is_odd) {
        Err("refers to a file with a newline or another character that is not valid in a token; remove that character")
    } else {
        Ok(())
    }
}

/// The JSON of a Google service account may name an endpoint.
fn check_account(json: &str) -> Result<(), &'static str> {
    let value = json.split_once("\"gcs_base_url\"").and_then(|(_, rest)| rest.trim_start().strip_prefix(':'));
    let address = value.and_then(|value| value.trim_start().strip_prefix('"')?.split('"').next());
    let Some(address) = address else { return Ok(()) };
    check_address(&address.replace("\\/", "/"))
        .map_err(|_| "has a gcs_base_url that is not a URL; use https://host[:port]")
}

fn check_address(text: &str) -> Result<(), &'static str> {
    if text.is_empty() {
        return Err("is empty; set it to a URL, or unset it");
    }
    let is_web = |(scheme, _): &(&str, &str)| ["http", "https"].iter().any(|web| scheme.eq_ignore_ascii_case(web));
    let (_, rest) = text.split_once("://").filter(is_web).ok_or("has no scheme; start it with https:// or http://")?;
    let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
    let has_only = |text: &str, signs: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || signs.contains(c));
    let is_plain = !host.is_empty() && has_only(host, "-._:[]") && has_only(path, "-._~/%:@+=,;$!*'()&");
    if is_plain && text.len() <= ADDRESS_MAX && Url::parse(text).is_ok() {
        Ok(())
    } else {
        Err("is not a valid URL; use https://host[:port][/path], without spaces, quotes, credentials or a query")
    }
}

/// Whether the text can stand in a host name.
fn is_label(text: &str) -> bool {
    !text.contains(['/', ':']) && check_address(&format!("https://{text}.example")).is_ok()
}

pub fn check_bucket(name: &str) -> Result<(), RemoteError> {
    // Azure has containers such as `$root`.
    let name = name.strip_prefix('$').unwrap_or(name);
    if name.starts_with(|c: char| c.is_ascii_alphanumeric()) && is_label(name) {
        Ok(())
    } else {
        Err(RemoteError::Url("a bucket name may contain only letters, digits, `-`, `.` and `_`; check the URL".into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::ffi::OsStringExt;

    #[test]
    fn a_value_is_taken_or_refused_with_its_fault() {
        let table = [
            ("AWS_ENDPOINT", "http://127.0.0.1:9000", ""),
            ("AWS_ENDPOINT_URL_S3", "HTTPS://[::1]:9000/a/b/", ""),
            ("AWS_ENDPOINT", "127.0.0.1:9000", "scheme"),
            ("AWS_ENDPOINT", "s3://localhost", "scheme"),
            ("AWS_ENDPOINT", "\"http://localhost\"", "scheme"),
            ("AWS_ENDPOINT", "", "empty"),
            ("AWS_ENDPOINT", "http://", "valid"),
            ("AWS_ENDPOINT", "http:///localhost", "valid"),
            ("AWS_ENDPOINT", "http://localhost ", "valid"),
            ("AWS_ENDPOINT", "http://localhost:99999", "valid"),
            ("AWS_ENDPOINT", "http://127.0.0.999", "valid"),
            ("AWS_ENDPOINT", "http://localhost/a b", "valid"),
            ("AZURE_STORAGE_ENDPOINT", "localhost:10000", "scheme"),
            ("AZURE_USE_FABRIC_ENDPOINT", "true", ""),
            ("GOOGLE_BASE_URL", "http://user:word@localhost", "valid"),
            ("GOOGLE_SERVICE_ACCOUNT_KEY", "{\n}", ""),
            ("AWS_ACCESS_KEY_ID", "id\r", "control"),
            ("AWS_ACCESS_KEY_ID", "\u{feff}id", "ASCII"),
            ("AWS_SECRET_ACCESS_KEY", "geheim ä", ""),
            ("AWS_WEB_IDENTITY_TOKEN_FILE", "/home/ä/token", ""),
            ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "/v1/credentials?id=7", ""),
            ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "/a b", "path"),
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "localhost/a", "scheme"),
            ("AZURE_TENANT_ID", "my tenant", "host name"),
            ("AZURE_STORAGE_SAS_TOKEN", &"a".repeat(VALUE_MAX + 1), "longer"),
            ("GCE_METADATA_HOST", "local host", "host"),
            ("GOOGLE_SERVICE_ACCOUNT_KEY", r#"{"gcs_base_url": "http:\/\/localhost:1"}"#, ""),
            ("GOOGLE_SERVICE_ACCOUNT_KEY", r#"{"gcs_base_url": "localhost:1"}"#, "gcs_base_url"),
            ("AWS_SESSION_TOKEN", "", ""),
            ("AWS_REGION", "eu-west-1", ""),
            ("AWS_DEFAULT_REGION", "eu west", "host name"),
            ("AZURE_STORAGE_ACCOUNT_NAME", "a/b", "host name"),
            ("AWS_TIMEOUT", "5m", ""),
            ("AWS_POOL_IDLE_TIMEOUT", "18446744073709551615s", "too long"),
            ("AWS_HTTP2_MAX_FRAME_SIZE", "1", "16384"),
        ];
        for (name, value, fault) in table {
            let why = checked(name, value.into()).err().unwrap_or_default();
            assert!(why.contains(fault) && why.is_empty() == fault.is_empty(), "{name}={value:?}: {why}");
        }
        assert!(checked("AWS_REGION", OsString::from_vec(vec![0xff])).is_err());
    }

    #[test]
    fn a_bucket_has_a_plain_name() {
        assert!(["a", "my.bucket-1", "Old_Name", "$root"].iter().all(|name| check_bucket(name).is_ok()));
        assert!(["a b", "..", "ä", "a%", "[a]", "a\\b", "$", "xn--a"].iter().all(|name| check_bucket(name).is_err()));
    }
}
