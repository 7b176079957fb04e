//! A CA and its replacement: the brokers trust the next CA, then it signs, and then the previous one is removed. Each step waits
//! for clients and brokers, so no broker restarts. Has no side effects.

use std::sync::Arc;

use millrace_security::Secret;
use millrace_security::tls::{Authority, AuthorityError, KeyAndCertificate};

use super::reports::Report;
use super::{BACKDATING, DAY, Files, pem};

const VALIDITY: u64 = 5 * 365 * DAY;
/// The replacement starts this long before the CA expires.
const REPLACED_BEFORE: u64 = 365 * DAY;

/// The content of a CA's Secret. Times are in seconds since 1970.
#[derive(Debug, Clone)]
pub struct Ca {
    /// Such as `main users CA`.
    name: String,
    pub active: Arc<Authority>,
    replacement: Option<Replacement>,
    /// When the current step of the replacement began.
    since: u64,
    /// The value of the annotation that has been handled.
    request: String,
}

#[derive(Debug, Clone)]
enum Replacement {
    /// This CA is trusted, and signs nothing yet.
    Next(Arc<Authority>),
    /// This certificate is still trusted.
    Previous(String),
}

/// What a replacement waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Awaited {
    /// Clients have time until then to load the next CA.
    ClientsTrust(u64),
    BrokersTrust,
    /// Clients have time until then to load their new certificates.
    ClientCertificates(u64),
    BrokerCertificates,
}

fn generate(name: &str, now: u64) -> Result<Arc<Authority>, AuthorityError> {
    let name = format!("{name} {:08x}", fastrand::u32(..));
    Authority::generate(&name, now.saturating_sub(BACKDATING)..now + VALIDITY).map(Arc::new)
}

impl Ca {
    /// Creates a CA if there are no `files`, or if it has expired. `request` is the annotation.
    pub fn load(
        name: String,
        files: Option<&Files>,
        request: &str,
        now: u64,
    ) -> Result<Self, AuthorityError> {
        let Some(files) = files else {
            let active = generate(&name, now)?;
            return Ok(Self { name, active, replacement: None, since: now, request: request.to_owned() });
        };
        let file = |name: &str| files.get(name).cloned().unwrap_or_default();
        let load = |certificate, key| {
            Authority::load(KeyAndCertificate { certificate: file(certificate), key: Secret::new(file(key)) })
        };
        let replacement = match files.contains_key("next.crt") {
            true => Some(Replacement::Next(Arc::new(load("next.crt", "next.key")?))),
            false => files.get("previous.crt").cloned().map(Replacement::Previous),
        };
        let (active, since) = (Arc::new(load("ca.crt", "ca.key")?), file("since").parse().unwrap_or(0));
        let mut ca = Self { name, active, replacement, since, request: file("request") };
        if ca.active.certificate().not_after <= now {
            ca.active = match ca.replacement.take() {
                Some(Replacement::Next(next)) if next.certificate().not_after > now => next,
                _ => generate(&ca.name, now)?,
            };
        }
        Ok(ca)
    }

    pub fn files(&self) -> Files {
        let (active, since) = (self.active.pem(), self.since.to_string());
        let mut files = vec![("ca.crt", &*active.certificate), ("ca.key", active.key.expose())];
        files.extend([("since", &*since), ("request", &*self.request)]);
        match &self.replacement {
            Some(Replacement::Next(next)) => {
                files.extend([("next.crt", &*next.pem().certificate), ("next.key", next.pem().key.expose())]);
            }
            Some(Replacement::Previous(previous)) => files.push(("previous.crt", previous)),
            None => {}
        }
        files.into_iter().map(|(name, text)| (name.to_owned(), text.to_owned())).collect()
    }

    /// The certificates to trust, as PEM; the older one first.
    pub fn trusted(&self) -> String {
        let active = &self.active.pem().certificate;
        match &self.replacement {
            Some(Replacement::Next(next)) => format!("{active}{}", next.pem().certificate),
            Some(Replacement::Previous(previous)) => format!("{previous}{active}"),
            None => active.clone(),
        }
    }

    /// Starts a replacement if it is due or requested. A request during a replacement starts another one afterwards.
    pub fn start_replacement(&mut self, request: &str, now: u64) -> Result<(), AuthorityError> {
        let is_requested = !request.is_empty() && request != self.request;
        let is_due = self.active.certificate().not_after <= now + REPLACED_BEFORE;
        if self.replacement.is_none() && (is_requested || is_due) {
            self.replacement = Some(Replacement::Next(generate(&self.name, now)?));
            (self.since, self.request) = (now, request.to_owned());
        }
        Ok(())
    }

    /// `None` without a replacement. `grace` is the time for clients, in seconds.
    pub fn awaited(&self, grace: u64, now: u64) -> Option<Awaited> {
        let end = self.since.saturating_add(grace);
        Some(match self.replacement.as_ref()? {
            Replacement::Next(_) => match end.min(self.active.certificate().not_after.saturating_sub(DAY)) {
                end if now < end => Awaited::ClientsTrust(end),
                _ => Awaited::BrokersTrust,
            },
            Replacement::Previous(_) if now < end => Awaited::ClientCertificates(end),
            Replacement::Previous(_) => Awaited::BrokerCertificates,
        })
    }

    /// Whether a broker with this report is ready for the next step.
    pub fn is_followed_by(&self, report: &Report) -> bool {
        let active = &self.active.certificate().subject;
        match &self.replacement {
            Some(Replacement::Next(next)) => report.trusts_both(active, &next.certificate().subject),
            Some(Replacement::Previous(previous)) => pem::certificates(previous).iter().all(|previous| {
                report.trusts_both(&previous.subject, active) && !report.has_issuer(&previous.subject)
            }),
            None => true,
        }
    }

    /// Takes the next step of the replacement.
    pub fn advance(&mut self, now: u64) {
        if let Some(Replacement::Next(next)) = self.replacement.take() {
            let previous = std::mem::replace(&mut self.active, next);
            self.replacement = Some(Replacement::Previous(previous.pem().certificate.clone()));
        }
        self.since = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_800_000_000;

    fn new() -> Ca {
        Ca::load("ca".to_owned(), None, "old request", NOW).unwrap()
    }

    /// As after a restart of the operator.
    fn reloaded(ca: &Ca, now: u64) -> Ca {
        Ca::load("ca".to_owned(), Some(&ca.files()), "", now).unwrap()
    }

    fn subjects(ca: &Ca) -> Vec<String> {
        pem::certificates(&ca.trusted()).into_iter().map(|one| one.subject).collect()
    }

    fn report(trusted: &[String], issuer: &str) -> Report {
        let mut report = Report::default();
        let mut add = |store: &str, subject: &str| {
            let labels = format!(r#"listener="L",store="{store}",subject="{subject}",issuer="{issuer}""#);
            report.add(&format!("millrace_certificate_info{{{labels}}} 1"));
        };
        trusted.iter().for_each(|subject| add("truststore", subject));
        add("keystore", "CN=broker-0,O=millrace");
        report
    }

    #[test]
    fn a_replacement_waits_for_clients_and_brokers_in_each_step() {
        let mut ca = new();
        for request in ["", "old request"] {
            ca.start_replacement(request, NOW).unwrap();
            assert_eq!(ca.awaited(60, NOW), None);
        }
        ca.start_replacement("new request", NOW).unwrap();
        let mut ca = reloaded(&ca, NOW);
        let both = subjects(&ca);
        assert_eq!(ca.active.certificate().subject, both[0]);
        assert_eq!(ca.awaited(60, NOW + 59), Some(Awaited::ClientsTrust(NOW + 60)));
        assert_eq!(ca.awaited(60, NOW + 60), Some(Awaited::BrokersTrust));
        assert!(!ca.is_followed_by(&Report::default()) && !ca.is_followed_by(&report(&both[..1], &both[0])));
        assert!(ca.is_followed_by(&report(&both, &both[0])));

        ca.advance(NOW + 100);
        let mut ca = reloaded(&ca, NOW + 100);
        assert_eq!((&ca.active.certificate().subject, subjects(&ca)), (&both[1], both.clone()));
        assert_eq!(ca.awaited(60, NOW + 100), Some(Awaited::ClientCertificates(NOW + 160)));
        assert_eq!(ca.awaited(60, NOW + 160), Some(Awaited::BrokerCertificates));
        assert!(!ca.is_followed_by(&Report::default()) && !ca.is_followed_by(&report(&both, &both[0])));
        assert!(ca.is_followed_by(&report(&both, &both[1])));

        ca.advance(NOW + 200);
        ca.start_replacement("new request", NOW + 200).unwrap();
        assert_eq!((ca.awaited(60, NOW + 200), subjects(&ca)), (None, both[1..].to_vec()));
    }

    #[test]
    fn a_ca_is_replaced_before_it_expires() {
        let (mut ca, end) = (new(), NOW + VALIDITY);
        ca.start_replacement("", end - REPLACED_BEFORE - 1).unwrap();
        assert_eq!(subjects(&ca).len(), 1);
        ca.start_replacement("", end - 3 * DAY).unwrap();
        assert_eq!(ca.awaited(30 * DAY, end - 3 * DAY), Some(Awaited::ClientsTrust(end - DAY)));
        assert_eq!(subjects(&reloaded(&ca, end)), subjects(&ca)[1..]);
    }

    #[test]
    fn an_expired_ca_is_replaced_at_once_and_a_damaged_one_is_not() {
        let ca = new();
        assert!(reloaded(&ca, NOW + VALIDITY).active.certificate().not_after > NOW + VALIDITY);
        let mut files = ca.files();
        files.remove("ca.key");
        assert!(Ca::load("ca".to_owned(), Some(&files), "", NOW).is_err());
    }
}
