//! The precedence among the quotas of users and client ids.

use std::collections::BTreeMap;

/// One part of a quota entity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntityName<'a> {
    /// The entity does not have this part.
    Absent,
    /// The default for all names.
    Default,
    Named(&'a str),
}

/// The quota of a client. All clients with the same `user` and `client_id` here share it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Quota<'a> {
    pub limit: f64,
    pub user: Option<&'a str>,
    pub client_id: Option<&'a str>,
}

/// The values of one quota key, such as `producer_byte_rate`, by user and then by client id.
#[derive(Debug, Default)]
pub struct QuotaRules(Level<Level<f64>>);

#[derive(Debug, Default)]
struct Level<T> {
    named: BTreeMap<Box<str>, T>,
    default: Option<T>,
    absent: Option<T>,
}

impl<T: Default> Level<T> {
    fn entry(&mut self, name: EntityName<'_>) -> &mut T {
        match name {
            EntityName::Absent => self.absent.get_or_insert_default(),
            EntityName::Default => self.default.get_or_insert_default(),
            EntityName::Named(name) => self.named.entry(name.into()).or_default(),
        }
    }

    /// Returns the entries for `name` from the most specific on, each with the name unless the part is absent.
    fn matching<'a>(&self, name: &'a str) -> impl Iterator<Item = (&T, Option<&'a str>)> {
        let with_name = self.named.get(name).into_iter().chain(&self.default);
        with_name.map(move |entry| (entry, Some(name))).chain(self.absent.iter().map(|entry| (entry, None)))
    }
}

impl QuotaRules {
    /// Sets the limit of an entity.
    pub fn set(&mut self, user: EntityName<'_>, client_id: EntityName<'_>, limit: f64) {
        *self.0.entry(user).entry(client_id) = limit;
    }

    /// Returns whether no entity has a limit.
    pub fn is_empty(&self) -> bool {
        self.0.named.is_empty() && self.0.default.is_none() && self.0.absent.is_none()
    }

    /// Returns the most specific quota for a client. The user is more significant than the client id.
    pub fn find<'a>(&self, user: &'a str, client_id: &'a str) -> Option<Quota<'a>> {
        self.0.matching(user).find_map(|(clients, user)| {
            let (&limit, client_id) = clients.matching(client_id).next()?;
            Some(Quota { limit, user, client_id })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::EntityName::{Absent, Default, Named};
    use super::*;

    #[test]
    fn most_specific_entity_decides_the_limit_and_who_shares_it() {
        let ascending = [
            (Absent, Default),
            (Absent, Named("app")),
            (Default, Absent),
            (Default, Default),
            (Default, Named("app")),
            (Named("alice"), Absent),
            (Named("alice"), Default),
            (Named("alice"), Named("app")),
        ];
        let mut rules = QuotaRules::default();
        assert!(rules.is_empty() && rules.find("alice", "app").is_none());
        for (rank, (user, client_id)) in ascending.into_iter().enumerate() {
            rules.set(user, client_id, rank as f64);
            let expected = Quota {
                limit: rank as f64,
                user: (user != Absent).then_some("alice"),
                client_id: (client_id != Absent).then_some("app"),
            };
            assert_eq!(rules.find("alice", "app"), Some(expected));
        }
        assert_eq!(rules.find("bob", "other").map(|quota| quota.limit), Some(3.0));
    }

    #[test]
    fn user_without_a_matching_client_id_falls_through() {
        let mut rules = QuotaRules::default();
        rules.set(Named("alice"), Named("app"), 1.0);
        assert_eq!(rules.find("alice", "other"), None);
        rules.set(Absent, Named("other"), 2.0);
        assert_eq!(
            rules.find("alice", "other"),
            Some(Quota { limit: 2.0, user: None, client_id: Some("other") })
        );
    }
}
