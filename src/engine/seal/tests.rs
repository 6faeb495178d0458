use super::cipher;
use super::keyring::Keyring;
use super::sealer::Sealer;
use crate::engine::format::record::{self, Cpl, RecordFault, RecordFields, RecordKind};
use crate::engine::seal::key_store::KeyStore;
use crate::{KeyError, Keys, Lsn, Options, Secret};
use uuid::Uuid;

const LOG: Uuid = Uuid::from_u128(9);

fn keys() -> Keys {
    Keys::secret(Secret::new(&[1; 32]))
}

#[test]
fn a_key_in_the_place_of_its_name_is_not_repeated() {
    let key = "5f".repeat(32);
    for name in [key.clone(), format!("{key}\n"), format!("env:{key}"), format!("passphrase:{key}")] {
        let message = Keys::named(name).ids().unwrap_err().to_string();
        assert!(!message.contains("5f5f") && message.contains("looks like a key"), "{message}");
    }
    assert!(Keys::named("missing.key").ids().unwrap_err().to_string().contains("missing.key"));
}

/// The first vectors of RFC 8452, appendix C.2.
#[test]
fn each_library_gives_the_vectors_of_the_standard() {
    type Seal = fn(&[u8; 32], &cipher::Nonce, &[u8], &mut [u8]) -> Option<cipher::Tag>;
    type Open = fn(&[u8; 32], &cipher::Nonce, &[u8], &mut [u8], &cipher::Tag) -> Option<()>;
    let libraries: &[(Seal, Open)] = &[
        (cipher::portable::seal, cipher::portable::open),
        #[cfg(feature = "encrypt-aws-lc")]
        (cipher::aws_lc::seal, cipher::aws_lc::open),
    ];
    let (mut key, mut nonce) = ([0; 32], [0; 12]);
    (key[0], nonce[0]) = (1, 3);
    for (seal, open) in libraries {
        for want in [
            "07f5f4169bbf55a8400cd47ea6fd400f",
            "c2ef328e5c71c83b843122130f7364b761e0b97427e3df28",
            "9aab2aeb3faa0a34aea8e2b18ca50da9ae6559e48fd10f6e5c9ca17e",
            "85a01b63025ba19b7fd3ddfc033b3e76c9eac6fa700942702e90862383c6c366",
        ] {
            let mut text = key[..want.len() / 2 - 16].to_vec();
            let tag = seal(&key, &nonce, &[], &mut text).unwrap();
            assert_eq!(text.iter().chain(&tag).map(|byte| format!("{byte:02x}")).collect::<String>(), want);
            assert_eq!(open(&key, &nonce, b"other", &mut text.clone(), &tag), None);
            assert!(open(&key, &nonce, &[], &mut text, &tag).is_some() && key.starts_with(&text));
        }
        let mut page = vec![5; 16_440];
        let tag = seal(&key, &nonce, &[6; 44], &mut page).unwrap();
        assert!(libraries[0].1(&key, &nonce, &[6; 44], &mut page, &tag).is_some() && page == [5; 16_440]);
    }
}

#[test]
fn a_thief_who_mends_checksums_can_change_nothing() {
    let next =
        |before, from| Keyring::new(LOG, &keys()).unwrap().after(before, Lsn::NONE, false).unwrap().switched(Lsn(from));
    let old = next(None, 8000);
    let new = next(Some(&old), 16_000);
    let (key_store, keyring) = (KeyStore::new(&Options::default().keys(keys())), new.encode(Lsn::NONE).unwrap());
    for at in 0..keyring.len() {
        let mut changed = keyring.clone();
        changed[at] ^= 1;
        assert!(matches!(key_store.unlock(LOG, &changed), Err(KeyError::Damaged | KeyError::Wrong { .. })), "{at}");
    }
    assert!(key_store.unlock(Uuid::from_u128(10), &keyring).is_err(), "the keyring of another volume");
    key_store.unlock(LOG, &keyring).unwrap();

    let (fields, cpl) =
        (RecordFields { kind: RecordKind::Delta, page: 77, ..RecordFields::filler() }, Some(Cpl::default()));
    let written = |ring: Option<&Keyring>, at| {
        let mut out = vec![0; 136];
        match ring {
            Some(ring) => Sealer::begin(ring, 3).unwrap().encode(&mut out, 7, Lsn(at), &fields, cpl, b"text"),
            None => record::encode(&mut out, 7, Lsn(at), 3, &fields, cpl, b"text"),
        }
        out
    };
    let read = |bytes: &[u8]| {
        let outer = record::decode(bytes, record::claimed_lsn(bytes).unwrap(), 7)?;
        key_store.open(&outer, |r| (r.fields, r.cpl, r.payload) == (fields, cpl, b"text"))
    };
    for (ring, until) in [(None, 8000), (Some(&old), 16_000)] {
        assert_eq!([until - 200, until].map(|at| read(&written(ring, at))), [Ok(true), Err(RecordFault::Seal)]);
    }
    let sealed = written(Some(&new), 16_000);
    assert_eq!(read(&sealed), Ok(true));
    assert_ne!(sealed[64..], written(Some(&new), 16_000)[64..], "a copy of the volume with the same epoch and address");
    for bit in 32..sealed.len() * 8 {
        let mut changed = sealed.clone();
        changed[bit / 8] ^= 1 << (bit % 8);
        record::set_checksum(&mut changed, 7);
        assert!(read(&changed).is_err(), "{bit}");
    }
}

#[test]
fn only_a_holder_of_the_present_key_can_send_new_keys() {
    let [present, other, new] = [(); 3].map(|()| Keyring::new(LOG, &keys()).unwrap());
    let taken = |by| Keyring::from_message(LOG, &new.to_message(by), Some(&present)).map(|ring| *ring.newest.key());
    assert_eq!([Some(&present), Some(&other), None].map(taken), [Some(*new.newest.key()), None, None]);
}

#[test]
fn two_opens_of_one_epoch_seal_with_different_keys() {
    let ring =
        super::keyring::Keyring::new(uuid::Uuid::nil(), &crate::Keys::secret(crate::Secret::new(&[1; 32]))).unwrap();
    let [a, b] = [(); 2].map(|()| {
        let (mut out, fields) = ([0; 256], crate::engine::format::record::RecordFields::filler());
        super::sealer::Sealer::begin(&ring, 7).unwrap().encode(&mut out, 0, crate::Lsn(4096), &fields, None, &[]);
        out
    });
    assert_ne!(a[128..], b[128..]);
}

crate::base::bugs::noticed! {
    RunNotDrawn by two_opens_of_one_epoch_seal_with_different_keys
}

#[test]
fn a_keyring_that_an_open_would_refuse_gives_no_bytes() {
    let mut ring = Keyring::new(LOG, &keys()).unwrap();
    assert!(ring.encode(Lsn::NONE).is_ok());
    ring.list.wrapped = vec![ring.list.wrapped[0].clone(); 9];
    assert!(ring.encode(Lsn::NONE).is_err());
}
