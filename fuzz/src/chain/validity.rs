//! Decides from the properties of a case, and not from its bytes, whether its server may be trusted.

use super::{Case, Certificate, Flaw, HOST, Kind, NAMES, WILDCARD};

/// The last number of the id of `subjectAltName`.
const ALTERNATIVE_NAME: u8 = 17;

impl Certificate<'_> {
    fn is_damaged(&self) -> bool {
        matches!(self.flaw, Flaw::Damaged { .. })
    }

    fn is_self_issued(&self) -> bool {
        self.subject == self.issuer
    }

    fn is_usable(&self) -> bool {
        !matches!(
            self.flaw,
            Flaw::Expired | Flaw::NotValidYet | Flaw::ForClients | Flaw::UnknownExtension
        )
    }

    fn may_name_host(&self) -> bool {
        let name = self.alternative_name.unwrap_or(NAMES[usize::from(self.subject)]);
        [HOST, WILDCARD].contains(&name)
            || matches!(self.flaw, Flaw::AnyExtension { id: ALTERNATIVE_NAME, .. })
    }

    /// Whether this certificate may be the next one of a chain.
    fn may_extend(&self, chain: &[&Self]) -> bool {
        let is_ca = self.kind == Kind::Ca || self.kind == Kind::Version1 && self.is_trusted;
        is_ca
            && match self.flaw {
                Flaw::SignsNoCa => chain[1..].iter().all(|below| below.is_self_issued()),
                Flaw::SignsNothing | Flaw::ForOtherDomain => false,
                _ => self.is_usable(),
            }
    }
}

impl Case<'_> {
    pub(super) fn may_be_trusted(&self, needs_root: bool) -> bool {
        // Nothing checks a trusted certificate's signature, so damage may give it any properties.
        if self.certificates.iter().any(|one| one.is_trusted && one.is_damaged()) {
            return true;
        }
        let leaf = &self.certificates[0];
        leaf.may_name_host() && leaf.is_usable() && self.can_complete(&[leaf], needs_root)
    }

    /// Whether a valid chain to a trusted certificate begins with these certificates.
    fn can_complete(&self, chain: &[&Certificate<'_>], needs_root: bool) -> bool {
        let last = chain[chain.len() - 1];
        let may_end =
            if last.is_self_issued() { self.passes_lists(last, last) } else { !needs_root };
        if last.is_trusted && may_end {
            return true;
        }
        self.certificates.iter().filter(|next| !chain.contains(next)).any(|next| {
            (last.issuer, last.signer) == (next.subject, next.key)
                && !last.is_damaged()
                && next.may_extend(chain)
                && self.passes_lists(last, next)
                && self.can_complete(&[chain, &[next]].concat(), needs_root)
        })
    }

    /// Whether the issuer has a current list, and has not surely revoked the certificate.
    fn passes_lists(&self, one: &Certificate<'_>, issuer: &Certificate<'_>) -> bool {
        if self.lists.is_empty() {
            return true;
        }
        let current = self.lists.iter().filter(|list| list.is_current);
        let mut own =
            current.filter(|list| (list.issuer, list.signer) == (issuer.subject, issuer.key));
        own.clone().any(|list| list.revoked != one.serial)
            && !own.any(|list| list.revoked == one.serial && list.scope.is_none())
    }
}
