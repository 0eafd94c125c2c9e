use ottla_server::internals::base64;
use ottla_server::storage::scram::parse;

/// Uses the credential of RFC 7677, section 3. Its keys were computed with Python's `hashlib` and `hmac`.
#[test]
fn keys_are_those_of_the_rfc() {
    let text = "SCRAM-SHA-256=[name=user,password=pencil,salt=W22ZaJ0SNY7soEsUEjb6gQ==,iterations=4096]";
    let record = parse(text, || unreachable!()).unwrap();
    assert_eq!((record.mechanism, record.iterations, &*record.name), (1, 4096, "user"));
    assert_eq!(record.stored_key, base64("WG5d8oPm3OtcPnkdi4Uo7BkeZkBFzpcXkuLmtbsT4qY=").unwrap());
    assert_eq!(record.server_key, base64("wfPLwcE6nTWhTAmQ7tl2KeoiWGPlZqQxSrmfPwDl2dU=").unwrap());
}

/// The expected keys were computed with Python's `hashlib` and `hmac`.
#[test]
fn sha_512_keys_match_an_independent_implementation() {
    let text = "SCRAM-SHA-512=[name=user,password=pencil,iterations=4097]";
    let record = parse(text, || b"salt".to_vec()).unwrap();
    let stored = "eUhIekQDb+W+yo6SmJXqHnzd9Lv45Zrml7Q9cex4YmeN3cn1J9fZLUGUcQBPENZgcZgGxTCzvuvyZlb7K7PQ8w==";
    let server = "dITbv9OFWF2hohgtChj4b5c6bg3LhsF5sIupTon6Q6M+GD8tRsmMOoGNO5eWHQ1RPYTJpNiIw07iWJMB4dGAtg==";
    assert_eq!(record.stored_key, base64(stored).unwrap());
    assert_eq!(record.server_key, base64(server).unwrap());
}

#[test]
fn salt_is_decoded_with_any_padding_and_trailing_bits() {
    for text in ["c2FsdA==", "c2FsdA", "c2FsdA=", "c2FsdA===", "c2FsdB"] {
        assert_eq!(base64(text).unwrap(), b"salt", "{text}");
    }
    assert_eq!(base64("c2Fsd").unwrap(), b"sal");
    for text in ["c2Fs-", "c2=Fs", "c2 F"] {
        assert_eq!(base64(text), None, "{text}");
    }
}

#[test]
fn errors_name_the_cause_but_not_the_password() {
    for (text, why) in [
        ("hunter2", "expected MECHANISM"),
        ("SCRAM-MD5=[name=a,password=hunter2]", "mechanism"),
        ("SCRAM-SHA-256=name=a,password=hunter2", "[ ]"),
        ("SCRAM-SHA-256=[password=hunter2]", "name is missing"),
        ("SCRAM-SHA-256=[name=a]", "password is missing"),
        ("SCRAM-SHA-512=[name=a,password=hunter2,iterations=10]", "iterations"),
        ("SCRAM-SHA-512=[name=a,password=b,hunter2=10]", "unknown argument"),
    ] {
        let error = parse(text, Vec::new).unwrap_err().to_string();
        assert!(error.contains(why) && !error.contains("hunter2"), "{error}");
    }
}
