//! The parts of a certificate and of its issuer by which its CRL is found and checked.

use percent_encoding::{AsciiSet, CONTROLS, percent_encode};

use crate::ber::{self, Malformed, Reader};
use crate::certificate::{Certificate, DISTRIBUTION_POINTS, URI, quoted};
use crate::name;

/// The most URLs of one certificate that are requested.
const URLS_MAX: usize = 4;

/// A name of a distribution point: the tag of its form, and its content.
pub type PointName = (u8, Vec<u8>);

/// A certificate whose status is needed.
#[derive(Debug)]
pub struct Subject {
    /// The quoted subject.
    pub shown: String,
    pub serial: Vec<u8>,
    pub is_ca: bool,
    pub points: Vec<PointName>,
    pub issuer: Issuer,
}

/// The CA that must have signed a CRL.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Issuer {
    /// The quoted subject.
    pub shown: String,
    /// The canonical subject.
    pub name: Vec<u8>,
    pub public_key: Vec<u8>,
    pub may_sign_lists: bool,
}

impl Subject {
    pub fn new(certificate: &Certificate<'_>, issuer: &Certificate<'_>) -> Self {
        let points = certificate.extension(DISTRIBUTION_POINTS).and_then(|value| {
            Reader::of_sequence(value)
                .ok()?
                .list(|points| point_names(&mut points.enter(ber::SEQUENCE)?))
                .ok()
        });
        Self {
            shown: quoted(certificate.subject),
            serial: certificate.serial.to_vec(),
            is_ca: certificate.is_ca(),
            points: points.unwrap_or_default().concat(),
            issuer: Issuer {
                shown: quoted(issuer.subject),
                name: name::canonical(issuer.subject),
                public_key: issuer.public_key.to_vec(),
                may_sign_lists: issuer.may_sign_revocation_lists(),
            },
        }
    }

    /// Returns the HTTP and HTTPS URLs of the distribution points, in printable ASCII.
    pub fn urls(&self) -> Vec<String> {
        // Windows CAs write their own names into URLs, with spaces.
        const ESCAPED: &AsciiSet = &CONTROLS.add(b' ');
        let url = |(form, name): &PointName| {
            let url = percent_encode(name, ESCAPED).to_string();
            let (scheme, rest) = url.split_once("://").filter(|_| *form == URI)?;
            let scheme = ["http", "https"].into_iter().find(|known| known.eq_ignore_ascii_case(scheme))?;
            Some(format!("{scheme}://{rest}"))
        };
        self.points.iter().filter_map(url).take(URLS_MAX).collect()
    }
}

/// Reads the optional first field of a DistributionPoint or an IssuingDistributionPoint.
pub fn point_names(fields: &mut Reader<'_>) -> Result<Vec<PointName>, Malformed> {
    let Some(field) = fields.optional(ber::CONTEXT_0)? else { return Ok(Vec::new()) };
    // The field has either a list of full names, or one name that is relative to the issuer.
    let names = Reader(field.content).optional(ber::CONTEXT_0)?.unwrap_or(field);
    Reader(names.content).list(|names| names.any().map(|name| (name.tag, name.content.to_vec())))
}
