//! The name constraints, policies and usages with which corporate CAs restrict their certificates.

use rcgen::{
    CertificateParams, CustomExtension, DistinguishedName, DnType, DnValue, ExtendedKeyUsagePurpose, Issuer,
    KeyPair,
};

use crate::party::*;
use crate::peers::*;

const SEQUENCE: u8 = 0x30;
const PERMITTED: u8 = 0xa0;
const EXCLUDED: u8 = 0xa1;
const MAIL: u8 = 0x81;
const DNS: u8 = 0x82;
const URI: u8 = 0x86;
const EXCLUDES: &str = "name constraints of its CA exclude";

/// Returns the critical extension 2.5.29.`id`.
fn critical(id: u64, value: Vec<u8>) -> CustomExtension {
    let mut extension = CustomExtension::from_oid_content(&[2, 5, 29, id], value);
    extension.set_criticality(true);
    extension
}

fn constraint(list: u8, bases: &[Vec<u8>]) -> CustomExtension {
    let subtrees: Vec<_> = bases.iter().flat_map(|base| der(SEQUENCE, base)).collect();
    critical(30, der(SEQUENCE, &der(list, &subtrees)))
}

/// Returns the directory name `O=name`, as a PrintableString.
fn organization(name: &str) -> Vec<u8> {
    let attribute = der(SEQUENCE, &[der(6, &[85, 4, 10]), der(0x13, name.as_bytes())].concat());
    der(0xa4, &der(SEQUENCE, &der(0x31, &attribute)))
}

fn ca(name: &str, issuer: Option<&Party>, extensions: Vec<CustomExtension>) -> Party {
    Party::new(name, issuer, |params| (params.is_ca, params.custom_extensions) = (CA, extensions))
}

/// Issues a certificate for `CN=localhost,O=organization` with these encoded alternative names.
fn member(ca: &Party, organization: &str, names: &[u8]) -> Party {
    Party::new("", Some(ca), |params| {
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, organization);
        params.distinguished_name.push(DnType::CommonName, "localhost");
        params.custom_extensions.extend((!names.is_empty()).then(|| critical(17, der(SEQUENCE, names))));
    })
}

/// Asserts that `leaf` is accepted as a server and as a client, or that both are rejected for `reason`.
#[track_caller]
fn check(leaf: &Party, root: &Party, reason: Option<&str>) {
    let outcomes = [leaf.serve(root).err().map(|it| it.client), leaf.log_in(root).err().map(|it| it.server)];
    for failure in outcomes {
        match reason {
            Some(reason) => assert_contains(&failure.expect("should be rejected"), reason),
            None => assert_eq!(failure, None),
        }
    }
}

#[test]
fn directory_name_constraint_applies_to_subjects_and_alternative_names() {
    let root = Party::root();
    for (list, inside, outside) in [(PERMITTED, None, Some(EXCLUDES)), (EXCLUDED, Some(EXCLUDES), None)] {
        let ca = ca("issuing", Some(&root), vec![constraint(list, &[organization("Example Inc")])]);
        for trusted in [&root, &ca] {
            check(&member(&ca, "Example Inc", &[]), trusted, inside);
            check(&member(&ca, " EXAMPLE  inc", &[]), trusted, inside);
            check(&member(&ca, "Example Inc 2", &[]), trusted, outside);
            check(&member(&ca, "Example Inc", &organization("Other")), trusted, Some(EXCLUDES));
            check(&member(&ca, "Other", &organization("Example Inc")), trusted, Some(EXCLUDES));
        }
    }
}

#[test]
fn name_constraint_applies_to_a_subordinate_ca_unless_it_only_changes_the_key() {
    let root = Party::root();
    let upper = ca("upper", Some(&root), vec![constraint(PERMITTED, &[organization("Example")])]);
    check(&member(&ca("lower", Some(&upper), vec![]), "Example", &[]), &root, Some("exclude \"CN=lower\""));
    let renewed = ca("upper", Some(&upper), vec![]);
    check(&member(&renewed, "Example", &[]), &root, None);
    check(&member(&renewed, "Other", &[]), &root, Some(EXCLUDES));
    assert_contains(&renewed.log_in(&root).unwrap_err().server, EXCLUDES);
}

#[test]
fn mail_and_uri_constraints_compare_the_host_and_reject_what_they_cannot_compare() {
    let root = Party::root();
    for (form, base, name, is_within) in [
        (MAIL, "example.com", "a@EXAMPLE.com", Some(true)),
        (MAIL, "example.com", "a@eu.example.com", Some(false)),
        (MAIL, "example.com", "example.com@badexample.com", Some(false)),
        (MAIL, ".example.com", "a@eu.example.com", Some(true)),
        (MAIL, ".example.com", "a@example.com", Some(false)),
        (MAIL, "a@example.com", "a@example.com", Some(true)),
        (MAIL, "a@example.com", "ba@example.com", Some(false)),
        (MAIL, "example.com", "a@other.test@example.com", None),
        (URI, "example.com", "spiffe://example.com/ns/shop", Some(true)),
        (URI, ".example.com", "https://user:x@eu.example.com.:8443?a", Some(true)),
        (URI, "example.com", "spiffe://eu.example.com", Some(false)),
        (URI, "example.com", "https://example.com:1@other.test/", Some(false)),
        (URI, ".example.com", "https://other.test/@eu.example.com", Some(false)),
        (URI, "example.com", "https://ex%61mple.com", None),
        (URI, "example.com", "urn:a://example.com", None),
        (0x88, "*1", "*2", None),
    ] {
        for list in [PERMITTED, EXCLUDED] {
            println!("{name} in list {list:x} with {base}");
            let ca = ca("issuing", Some(&root), vec![constraint(list, &[der(form, base.as_bytes())])]);
            let reason = match is_within {
                Some(is_within) => (is_within == (list == EXCLUDED)).then_some(EXCLUDES),
                None => Some("whose form is not supported"),
            };
            check(&member(&ca, "Example", &der(form, name.as_bytes())), &root, reason);
        }
    }
}

#[test]
fn constraints_of_several_forms_all_apply_including_to_a_mail_address_in_the_subject() {
    let root = Party::root();
    let bases = [der(MAIL, b"example.com"), der(DNS, b"localhost")];
    let ca = ca("issuing", Some(&root), vec![constraint(PERMITTED, &bases)]);
    check(&member(&ca, "Example", &bases[1]), &root, None);
    check(&member(&ca, "Example", &der(DNS, b"other.test")), &root, Some(EXCLUDES));
    for (address, reason) in [("a@example.com", None), ("a@other.test", Some(EXCLUDES))] {
        let kind = DnType::CustomDnType(vec![1, 2, 840, 113_549, 1, 9, 1]);
        let leaf = Party::new("localhost", Some(&ca), |params| params.distinguished_name.push(kind, address));
        check(&leaf, &root, reason);
    }
}

#[test]
fn altered_copy_of_a_ca_does_not_lift_its_constraints() {
    let root = Party::root();
    let ca = ca("issuing", Some(&root), vec![constraint(PERMITTED, &[organization("Example")])]);
    let leaf = member(&ca, "Sxample", &[]);
    let mut altered = chain(&ca.certificate)[0].to_vec();
    let base = altered.windows(7).position(|window| window == b"Example").unwrap();
    altered[base] = b'S';
    for position in [1, 2] {
        let mut sent = chain(&leaf.chain);
        sent.insert(position, altered.clone().into());
        let rejected = connect(&client(&[&root.trust()]), &unchecked_server(sent, &leaf.store)).unwrap_err();
        assert_contains(&rejected.client, EXCLUDES);
    }
}

#[test]
fn policies_matter_only_if_a_ca_requires_an_explicit_one() {
    const A: &[u8] = &[6, 2, 42, 1];
    const B: &[u8] = &[6, 2, 42, 2];
    const ANY: &[u8] = &[6, 4, 85, 29, 32, 0];
    let policy = |oid| critical(32, der(SEQUENCE, &der(SEQUENCE, oid)));
    let map =
        |from, to| critical(33, der(SEQUENCE, &der(SEQUENCE, &[from, to].map(<[u8]>::to_vec).concat())));
    let require = |after| critical(36, der(SEQUENCE, &[0x80, 1, after]));
    let no_mapping = || critical(36, der(SEQUENCE, &[0x81, 1, 0]));
    let no_any = |after| critical(54, der(2, &[after]));
    let (root, lacks) = (Party::root(), Some("lacks a certificate policy"));
    let cases = [
        (vec![policy(ANY)], vec![policy(A)], vec![policy(B)], None),
        (vec![no_mapping()], vec![no_any(0)], vec![], None),
        (vec![policy(A), require(0)], vec![policy(ANY)], vec![policy(A)], None),
        (vec![policy(A), require(0)], vec![policy(ANY)], vec![policy(B)], lacks),
        (vec![], vec![policy(A), require(0)], vec![policy(A)], lacks),
        (vec![require(3)], vec![], vec![], None),
        (vec![require(2)], vec![], vec![], lacks),
        (vec![policy(A), require(0), no_any(1)], vec![policy(ANY)], vec![policy(A)], None),
        (vec![policy(A), require(0), no_any(1)], vec![policy(ANY)], vec![policy(ANY)], lacks),
        (vec![policy(A)], vec![policy(A), map(A, B), require(0)], vec![policy(B)], None),
        (vec![policy(A)], vec![policy(A), map(A, B), require(0)], vec![policy(A)], lacks),
        (vec![policy(A), no_mapping()], vec![policy(A), map(A, B), require(0)], vec![policy(B)], lacks),
        (vec![], vec![map(ANY, B)], vec![], Some("malformed policy extension")),
        (
            vec![critical(99, vec![5, 0])],
            vec![],
            vec![],
            Some("\"CN=upper\" has the critical extension 2.5.29.99"),
        ),
    ];
    for (index, (upper, lower, own, reason)) in cases.into_iter().enumerate() {
        println!("case {index}");
        let lower = ca("lower", Some(&ca("upper", Some(&root), upper)), lower);
        check(&Party::new("localhost", Some(&lower), |params| params.custom_extensions = own), &root, reason);
    }
}

#[test]
fn only_the_extended_key_usage_of_the_peer_itself_counts() {
    use ExtendedKeyUsagePurpose::{Any, CodeSigning};
    let root = Party::root();
    let ca =
        Party::new("issuing", Some(&root), |it| (it.is_ca, it.extended_key_usages) = (CA, vec![CodeSigning]));
    for (usages, reason) in
        [(vec![], None), (vec![Any], None), (vec![CodeSigning], Some("extended key usage without"))]
    {
        check(
            &Party::new("localhost", Some(&ca), |params| params.extended_key_usages = usages),
            &root,
            reason,
        );
    }
}

#[test]
fn validity_and_path_length_of_a_ca_with_constraints_are_enforced() {
    let root = Party::root();
    let issue = |year| {
        Party::new("upper", Some(&root), |params| {
            params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Constrained(0));
            params.not_after = rcgen::date_time_ymd(year, 1, 1);
            params.custom_extensions = vec![critical(54, der(2, &[0]))];
        })
    };
    check(&member(&issue(3001), "Example", &[]), &root, None);
    check(&member(&issue(2001), "Example", &[]), &root, Some("expired at 2001"));
    check(&member(&ca("lower", Some(&issue(3001)), vec![]), "Example", &[]), &root, Some("path length"));
}

#[test]
fn issuer_is_found_whatever_the_string_type_and_case_of_its_name() {
    for (name, reason) in [("ROOT", None), ("ROOTS", Some("not issued by a trusted CA"))] {
        let (mut root, mut params) = (Party::root(), CertificateParams::default());
        params
            .distinguished_name
            .push(DnType::CommonName, DnValue::PrintableString(name.try_into().unwrap()));
        root.issuer = Issuer::new(params, KeyPair::from_pem(&root.store).unwrap());
        check(&member(&root, "Example", &[]), &root, reason);
    }
}
