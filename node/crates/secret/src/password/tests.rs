//! Tests with hashes that other programs have written.

use super::*;

const PASSWORD: &str = "correct horse";
const BCRYPT: &str = "$2y$05$BkaJjn8Czv4fbchptQe5rOgMTYo.OMsZcZY3m4c9gsmyF88J3AVDm";
const SHA256: &str = "$5$jkryOJoA8cZFvTKu$RQU.4bgyzY.aoJQcuYErSyQTgIt9RDCZDYnVNURziw5";
const SHA512: &str = "$6$5gFRaJxWrrPH0jCR$RG2fDYsYj6/YKdf2mlCDMrsUVmNxpMn.jglQwOebfTjfGKlodx.yiCgw\
                      vkhZ08rPO8VUIjHGuTY8b51VSe4kI1";
const ARGON2: &str =
    "$argon2id$v=19$m=256,t=2,p=2$c29tZXNhbHQ$ZUDqUgMuBMaaeInW9f9JPW7gJRYc7LolDNmfiyqbGOo";

/// Each command, and its hash of `PASSWORD`.
const WRITTEN: &[(&str, &str)] = &[
    ("htpasswd -B", BCRYPT),
    ("htpasswd -2", "$5$ixGeuXPMUibgjwA5$yDCOxUvwb5FRD/lLUudpN980WRfiWAsTx3f9ztTA6o."),
    ("openssl passwd -5", SHA256),
    ("openssl passwd -6", SHA512),
    ("openssl passwd -5 -salt", "$5$rounds=1000$x$iQZpM1omHUPunsHyFj3BDlScQB2YZdUeOB22XlNl6w3"),
    (
        "openssl passwd -6 -salt",
        "$6$my_salt-1!$HiQybGNhEryRC19Ec4galA1zuKK.DO4OYm7nDY.m7bnXvrc5CzTUi7cSq/LrOJywIHVCXIqLwmOX\
         qFfTjg1rr1",
    ),
    ("mkpasswd -m bcrypt", "$2b$05$8qMxANN4deXda01BjSHxp.x4RiARHvZv3wDJnfRbqP4ucuhNc0QSq"),
    ("mkpasswd -m bcrypt-a", "$2a$05$c5F5vh1liT8Ren688OY/lu6LAime2cvx5r1UqCqYFChCyXa.lXeD2"),
    (
        "mkpasswd -m sha-512 -R 2000",
        "$6$rounds=2000$VcZ8isTfhn81FOxv$eqRWkCCXU.yPw32FXOLpA/.W7vfwxAL7RwdWTpjvOOR7nyFGz1SJAbT1By\
         FyuCDizCU5A8TohkpmjHWPsaeJR1",
    ),
    ("argon2 -id", ARGON2),
    (
        "argon2 -i",
        "$argon2i$v=19$m=256,t=3,p=1$c29tZXNhbHQ$m4kQ1C9tEbF+RXNJalYADjSjW/afjpscqjN+51aT6WY",
    ),
    (
        "argon2 -id -v 10",
        "$argon2id$v=16$m=256,t=3,p=1$c29tZXNhbHQ$4HpU4plfPTyKpv621qc3CjDjq8uZ36/Kl54uL+R23Rk",
    ),
];

#[test]
fn hashes_of_other_programs_verify() {
    for (command, text) in WRITTEN {
        let hash: PasswordHash = text.parse().unwrap_or_else(|error| panic!("{command}: {error}"));
        assert!(hash.verify(PASSWORD), "{command}");
        assert!(!hash.verify("correct horsf") && !hash.verify(""), "{command}");
        assert!(looks_like_hash(text), "{command}");
    }
}

#[test]
fn a_scheme_in_braces_is_removed() {
    for (scheme, text) in
        [("BLF-CRYPT", BCRYPT), ("SHA512-CRYPT", SHA512), ("crypt", SHA256), ("ARGON2ID", ARGON2)]
    {
        assert_eq!(format!("{{{scheme}}}{text}").parse::<PasswordHash>().unwrap().as_str(), text);
    }
}

#[test]
fn bcrypt_reads_72_bytes_like_htpasswd_and_overlong_passwords_fail() {
    let of_80_letters = "$2y$05$k9rYAaBJGfUmGsrRlXCHMOsEiC2qyfK2p8lSiA2xhIlmhIY9wxGPC";
    let hash: PasswordHash = of_80_letters.parse().unwrap();
    assert_eq!([71, 80, 257].map(|n| hash.verify(&"a".repeat(n))), [false, true, false]);
}

#[test]
fn new_hashes_are_salted_argon2id() {
    let hash = PasswordHash::new("pässword #1").unwrap();
    assert!(hash.as_str().starts_with("$argon2id$v=19$m=19456,t=2,p=1$"));
    assert!(hash.as_str().parse::<PasswordHash>().unwrap().verify("pässword #1"));
    assert_ne!(hash, PasswordHash::new("pässword #1").unwrap());
    assert_eq!(PasswordHash::new(""), Err(PasswordError::Length));
    assert_eq!(PasswordHash::new(&"a".repeat(257)), Err(PasswordError::Length));
    assert_eq!(PasswordHash::new("a\nb"), Err(PasswordError::ControlCharacter));
}

#[test]
fn unusable_hashes_are_refused_with_the_cause() {
    for (text, cause) in [
        (PASSWORD.to_owned(), "must be Argon2"),
        ("{PLAIN}secret".to_owned(), "must be Argon2"),
        ("$y$j9T$GWdoavUMZHYcB2O.7aqOO/$5ALk3".to_owned(), "must be Argon2"),
        (format!("ann:{BCRYPT}"), "user name"),
        (BCRYPT[..59].to_owned(), "bcrypt hash is incomplete"),
        (BCRYPT.replace("$05$", "$03$"), "bcrypt hash is incomplete"),
        (SHA512[..90].to_owned(), "SHA-crypt hash is incomplete"),
        (ARGON2[..40].to_owned(), "Argon2 hash is incomplete"),
        (BCRYPT.replace("$05$", "$15$"), "cost is 15, the limit is 14"),
        (SHA256.replace("$5$", "$5$rounds=1000001$"), "rounds is 1000001"),
        (ARGON2.replace("m=256", "m=4194304"), "memory in KiB is 4194304"),
        (ARGON2.replace("t=2", "t=11"), "passes is 11"),
        (ARGON2.replace("p=2", "p=17"), "lanes is 17"),
    ] {
        let error = text.parse::<PasswordHash>().unwrap_err().to_string();
        assert!(error.contains(cause), "{text}: {error}");
    }
}

#[test]
fn ordinary_passwords_do_not_look_like_hashes() {
    assert!(["$apr1$a$b", "{SSHA}abc", "$pbkdf2-sha256$1$a$b"].into_iter().all(looks_like_hash));
    assert!(!["pa$$word", "$tar$", "{a}b", "$6"].into_iter().any(looks_like_hash));
}
