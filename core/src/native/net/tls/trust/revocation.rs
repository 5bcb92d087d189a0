//! Checks a chain against revocation lists. webpki can't: it reads neither certificates nor lists
//! of version 1, and `openssl ca -gencrl` makes such lists by default.

use std::path::Path;

use rustls::pki_types::CertificateRevocationListDer;
use rustls::pki_types::pem::PemObject;
use x509_cert::certificate::Raw;
use x509_cert::crl::TbsCertList;
use x509_cert::der::asn1::AnyRef;
use x509_cert::der::oid::db::rfc5280 as oid;
use x509_cert::der::{self, Decode, Tag};
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::name::DistributionPointName::FullName;
use x509_cert::ext::pkix::{
    BasicConstraints, CrlDistributionPoints, IssuingDistributionPoint, KeyUsage,
};
use x509_cert::time::Time;

use crate::base::file_text;
use crate::base::tls::policy::ListFiles;
use crate::native::net::small_file;
use crate::native::net::tls::verifier::{Presented, Result, rejected};
use crate::native::net::tls::x509::{Certificate, Signed, is_same_name};

const ADVICE: &str = "keep a current list of each CA in the chain, in PEM, in sslcrl, sslcrldir or \
    ~/.postgresql/root.crl";

impl ListFiles {
    /// Checks that each certificate's issuer has a current list, and that no such list revokes it.
    pub(super) fn check(&self, chain: &[&Certificate], presented: &Presented<'_>) -> Result<()> {
        let Some(lists) = self.read()? else { return Ok(()) };
        for (depth, certificate) in chain.iter().enumerate() {
            // A trusted intermediate CA needs no list, but the server's own certificate always does.
            let own = (depth == 0 || certificate.is_self_issued()).then_some(certificate);
            let Some(issuer) = chain.get(depth + 1).or(own) else { continue };
            let may_sign = issuer.extension::<KeyUsage>()?.is_none_or(|usage| usage.crl_sign());
            let is_valid = |list: &&List| {
                may_sign
                    && is_same_name(&list.fields.issuer, certificate.fields.issuer())
                    && list.is_current(presented.now.as_secs())
                    && list.covers(certificate)
                    && issuer.has_signed(&list.signed, presented.algorithms)
            };
            let valid: Vec<_> = lists.iter().filter(is_valid).collect();
            if valid.is_empty() {
                let why = format!(
                    "no current revocation list of {:?} covers it",
                    certificate.fields.issuer().to_string()
                );
                return Err(rejected(why, ADVICE));
            }
            let mut entries =
                valid.iter().flat_map(|list| &list.fields.revoked_certificates).flatten();
            if entries.any(|entry| entry.serial_number == *certificate.fields.serial_number()) {
                let why = format!("the certificate of {:?} is revoked", certificate.name());
                return Err(rejected(why, "give the server a new certificate"));
            }
        }
        Ok(())
    }

    /// Reads all revocation lists; `None` if revocation is not checked.
    fn read(&self) -> Result<Option<Vec<List>>> {
        let file =
            self.file.clone().filter(|file| file.metadata().is_ok_and(|file| file.len() > 0));
        let mut paths = Vec::from_iter(file);
        if let Some(folder) = &self.folder {
            let entries = folder.read_dir().map_err(|error| unreadable(folder, &error))?;
            paths
                .extend(entries.flatten().map(|entry| entry.path()).filter(|path| is_hashed(path)));
        } else if paths.is_empty() {
            return Ok(None);
        }
        paths.extend(self.authorities.clone());
        let mut lists = Vec::new();
        for path in paths {
            let bytes = small_file::read(&path).map_err(|why| unreadable(&path, &why))?;
            let text = file_text::decode(&bytes).text;
            for der in CertificateRevocationListDer::pem_slice_iter(text.as_bytes()) {
                let list = der.ok().and_then(|der| List::read(&der).ok());
                lists.push(list.ok_or_else(|| unreadable(&path, &"it is malformed"))?);
            }
        }
        Ok(Some(lists))
    }
}

/// Whether `openssl rehash` would give a list this name, such as `1a2b3c4d.r0`.
fn is_hashed(path: &Path) -> bool {
    let ending = path.extension().and_then(|ending| ending.to_str()?.strip_prefix('r'));
    ending.is_some_and(|number| number.parse::<u32>().is_ok())
}

fn unreadable(path: &Path, why: &dyn std::fmt::Display) -> rustls::Error {
    rejected(format!("the revocation list {} is unusable: {why}", path.display()), ADVICE)
}

struct List {
    signed: Signed,
    fields: TbsCertList<Raw>,
}

impl List {
    fn read(bytes: &[u8]) -> der::Result<Self> {
        const VERSION_1: &[u8] = &[2, 1, 0];
        let signed = Signed::read(bytes)?;
        let content = AnyRef::from_der(&signed.body)?.value();
        // A version 1 revocation list omits the version field, but the parser requires it, so
        // insert it.
        let version = if content.first() == VERSION_1.first() { &[] } else { VERSION_1 };
        let fields = AnyRef::new(Tag::Sequence, &[version, content].concat())?.decode_as()?;
        Ok(Self { signed, fields })
    }

    fn is_current(&self, now: u64) -> bool {
        let seconds = |time: Time| time.to_unix_duration().as_secs();
        seconds(self.fields.this_update) <= now
            && self.fields.next_update.is_none_or(|next| now < seconds(next))
    }

    /// Whether the list would have this certificate if it were revoked.
    fn covers(&self, certificate: &Certificate) -> bool {
        let entries = self.fields.revoked_certificates.iter().flatten();
        let mut of_entries = entries.flat_map(|entry| &entry.crl_entry_extensions).flatten();
        let allows = |found: &Extension| match found.extn_id {
            oid::ID_CE_ISSUING_DISTRIBUTION_POINT => {
                IssuingDistributionPoint::from_der(found.extn_value.as_bytes())
                    .is_ok_and(|scope| is_in_scope(certificate, &scope) == Ok(true))
            }
            oid::ID_CE_DELTA_CRL_INDICATOR => false,
            oid::ID_CE_AUTHORITY_KEY_IDENTIFIER => true,
            _ => !found.critical,
        };
        !of_entries.any(|found| found.critical)
            && self.fields.crl_extensions.iter().flatten().all(allows)
    }
}

/// Whether the scope of a partitioned revocation list includes this certificate.
fn is_in_scope(certificate: &Certificate, scope: &IssuingDistributionPoint) -> Result<bool> {
    let is_ca = certificate.extension::<BasicConstraints>()?.is_some_and(|basic| basic.ca);
    let is_for_others =
        if is_ca { scope.only_contains_user_certs } else { scope.only_contains_ca_certs };
    let is_partial = scope.only_some_reasons.is_some() || scope.indirect_crl;
    if is_for_others || is_partial || scope.only_contains_attribute_certs {
        return Ok(false);
    }
    let Some(wanted) = &scope.distribution_point else { return Ok(true) };
    let points = certificate.extension::<CrlDistributionPoints>()?.map(|points| points.0);
    Ok(points.iter().flatten().any(|point| match (&point.distribution_point, wanted) {
        (Some(FullName(own)), FullName(wanted)) => own.iter().any(|name| wanted.contains(name)),
        (own, _) => own.as_ref() == Some(wanted),
    }))
}
