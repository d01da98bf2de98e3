//! The formats of mosquitto's password hashes.

use ironhub_domain::topics::PasswordHash;

/// Inserts a salt with 12 bytes of 0xff, and a hash with 64 zeros.
fn expand(pattern: &str) -> String {
    pattern.replace("SALT", &"/".repeat(16)).replace("HASH", &"A".repeat(86))
}

#[test]
fn hashes_are_read_with_and_without_padding() {
    let (salt, hash) = (vec![0xff; 12], vec![0; 64]);
    let iterations = 101.try_into().unwrap();
    for (pattern, expected) in [
        ("$6$SALT$HASH==", PasswordHash::Sha512 { salt: salt.clone(), hash: hash.clone() }),
        (
            "$7$101$SALT$HASH==",
            PasswordHash::Pbkdf2 { iterations, salt: salt.clone(), hash: hash.clone() },
        ),
        (
            "$argon2id$v=19$m=65536,t=10,p=2$SALT$HASH",
            PasswordHash::Argon2id { kib: 65_536, passes: 10, lanes: 2, salt, hash },
        ),
    ] {
        assert_eq!(PasswordHash::parse(&expand(pattern)), Ok(expected));
    }
}

#[test]
fn malformed_short_and_expensive_hashes_are_refused() {
    for pattern in [
        "",
        "password",
        "$6$SALT",
        "$6$SALT$",
        "$6$SALT$SALTSALT",
        "$6$!$HASH",
        "$5$SALT$HASH",
        "$7$101$SALT$AAAA",
        "$7$0$SALT$HASH",
        "$7$1000001$SALT$HASH",
        "$7$101$HASHHASHHASHHASHHASHHASH$HASH",
        "$argon2i$v=19$m=64,t=1,p=1$SALT$HASH",
        "$argon2id$v=16$m=64,t=1,p=1$SALT$HASH",
        "$argon2id$v=19$m=65537,t=1,p=1$SALT$HASH",
        "$argon2id$v=19$m=64,t=11,p=1$SALT$HASH",
        "$argon2id$v=19$m=64,t=1,p=9$SALT$HASH",
        "$argon2id$v=19$m=64,t=1,p=1$AAAA$HASH",
    ] {
        assert!(PasswordHash::parse(&expand(pattern)).is_err(), "{pattern}");
    }
}

#[test]
fn fuzz_password_hashes() {
    let samples = ["$6$SALT$HASH==", "$7$101$SALT$HASH", "$argon2id$v=19$m=64,t=1,p=1$SALT$HASH"];
    fuzzer::fuzz(&samples.map(expand), 5000, |input| {
        drop(PasswordHash::parse(&String::from_utf8_lossy(input)))
    });
}
