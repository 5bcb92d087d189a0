//! Checks name constraints on directory names and e-mail addresses. webpki can't compare these, and
//! would refuse every chain that has one.

use x509_cert::der::oid::db::rfc3280::EMAIL_ADDRESS;
use x509_cert::ext::pkix::NameConstraints;
use x509_cert::ext::pkix::constraints::name::{GeneralSubtree, GeneralSubtrees};
use x509_cert::ext::pkix::name::GeneralName;

use crate::native::net::tls::verifier::{Result, rejected};
use crate::native::net::tls::x509::{Certificate, canonical};

/// Returns the constraints that are left for webpki.
pub(super) fn for_webpki(constraints: NameConstraints) -> NameConstraints {
    let is_checked_here = |subtree: &GeneralSubtree| {
        matches!(subtree.base, GeneralName::DirectoryName(_) | GeneralName::Rfc822Name(_))
            // No verifier supports these two fields, so webpki's refusal is right.
            && (subtree.minimum, subtree.maximum) == (0, None)
    };
    let rest = |subtrees: Option<GeneralSubtrees>| {
        let mut subtrees = subtrees?;
        subtrees.retain(|subtree| !is_checked_here(subtree));
        (!subtrees.is_empty()).then_some(subtrees)
    };
    NameConstraints {
        permitted_subtrees: rest(constraints.permitted_subtrees),
        excluded_subtrees: rest(constraints.excluded_subtrees),
    }
}

pub(super) fn check(chain: &[&Certificate]) -> Result<()> {
    for (depth, ca) in chain.iter().enumerate().skip(1) {
        let Some(constraints) = ca.extension::<NameConstraints>()? else { continue };
        let lower_cas = chain[1..depth].iter().filter(|lower| !lower.is_self_issued());
        for certificate in chain[..1].iter().chain(lower_cas) {
            if !conforms(certificate, &constraints)? {
                return Err(violation());
            }
        }
    }
    Ok(())
}

pub(super) fn violation() -> rustls::Error {
    rejected(
        "it is not valid for the names that it has, by the name constraints of a CA",
        "give it only names that its CAs may sign, also as its common name",
    )
}

fn conforms(certificate: &Certificate, constraints: &NameConstraints) -> Result<bool> {
    let subject = certificate.fields.subject();
    let mut directories = Vec::from_iter((!subject.is_empty()).then(|| canonical(subject)));
    let mut addresses: Vec<_> = certificate.subject_texts(EMAIL_ADDRESS).collect();
    for name in certificate.alternative_names()? {
        match name {
            GeneralName::DirectoryName(name) => directories.push(canonical(&name)),
            GeneralName::Rfc822Name(address) => addresses.push(address.to_string()),
            _ => {}
        }
    }
    let has_allowed_directories = directories.iter().all(|directory| {
        allows(constraints, |base| match base {
            GeneralName::DirectoryName(base) => Some(directory.starts_with(&canonical(base))),
            _ => None,
        })
    });
    Ok(has_allowed_directories
        && addresses.iter().all(|address| {
            allows(constraints, |base| match base {
                GeneralName::Rfc822Name(base) => Some(is_address_in(address, base.as_str())),
                _ => None,
            })
        }))
}

/// Whether constraints allow a name. `is_in` says whether the name is in a subtree, or returns
/// `None` for a subtree of another kind.
fn allows(constraints: &NameConstraints, is_in: impl Fn(&GeneralName) -> Option<bool>) -> bool {
    let is_in_any = |subtrees: &Option<GeneralSubtrees>| {
        subtrees.iter().flatten().filter_map(|subtree| is_in(&subtree.base)).max()
    };
    is_in_any(&constraints.permitted_subtrees) != Some(false)
        && is_in_any(&constraints.excluded_subtrees) != Some(true)
}

/// Whether an e-mail address is in a subtree, which is a mailbox, a host, or a domain with a
/// leading dot.
fn is_address_in(address: &str, base: &str) -> bool {
    let Some((user, host)) = address.rsplit_once('@') else { return false };
    let (wanted_user, wanted_host) = base.rsplit_once('@').unwrap_or(("", base));
    if base.starts_with('.') {
        return host.to_ascii_lowercase().ends_with(&base.to_ascii_lowercase());
    }
    ["", user].contains(&wanted_user) && host.eq_ignore_ascii_case(wanted_host)
}
