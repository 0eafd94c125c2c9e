//! The ids of restored clusters, and the choice among the backups in one store.
//!
//! The first half of a restored cluster's id is a hash of its source's id. The ids alone therefore show which clusters
//! share segments.

use aws_lc_rs::digest::{SHA256, digest};
use ottla_model::{Millis, Uuid};

const HALF: usize = 8;

/// Returns an id that depends only on its arguments.
pub fn derived_id(cluster: &str, purpose: &str) -> Uuid {
    let mut hash = digest(&SHA256, format!("{purpose}\0{cluster}").as_bytes());
    loop {
        if let Some(id) = hash.as_ref().first_chunk().copied().and_then(Uuid::from_random) {
            return id;
        }
        hash = digest(&SHA256, hash.as_ref());
    }
}

/// Returns the id of a cluster that is restored from `source` by a plan with this hash.
pub fn restored_id(source: &str, plan_hash: &[u8]) -> Uuid {
    let mut bytes = derived_id(source, "restore").0;
    bytes[HALF..].copy_from_slice(&plan_hash[..HALF]);
    Uuid::from_random(bytes).expect("invariant: the first half decides whether an id is valid")
}

/// Returns `cluster` and then the clusters among `all` from which it descends, the nearest first.
pub fn ancestry<'a>(cluster: &'a str, all: &'a [String]) -> Vec<&'a str> {
    let source_of = |restored: &&'a str| {
        let id = restored.parse::<Uuid>().ok()?;
        all.iter().map(String::as_str).find(|source| derived_id(source, "restore").0[..HALF] == id.0[..HALF])
    };
    std::iter::successors(Some(cluster), source_of).take(all.len() + 1).collect()
}

/// Returns whether two clusters descend from the same one, and so may delete each other's segments.
pub fn are_related(a: &str, b: &str, all: &[String]) -> bool {
    ancestry(a, all).last() == ancestry(b, all).last()
}

/// Returns the cluster that ran last, if all other candidates are its ancestors. Each has its last heartbeat's time.
pub fn latest<'a>(candidates: &'a [(String, Millis)], all: &[String]) -> Option<&'a str> {
    let (latest, _) = candidates.iter().max_by_key(|(_, seen_at)| *seen_at)?;
    let ancestry = ancestry(latest, all);
    candidates.iter().all(|(id, _)| ancestry.contains(&id.as_str())).then_some(latest.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn restored(source: &str, plan: u8) -> String {
        restored_id(source, &[plan; 32]).to_string()
    }

    #[test]
    fn ids_show_descent_and_differ_between_plans() {
        let (child, sibling) = (restored("old", 1), restored("old", 2));
        let grandchild = restored(&child, 1);
        let all = ["old".to_owned(), "other".to_owned(), child.clone(), sibling.clone(), grandchild.clone()];
        assert_ne!(child, sibling);
        assert_eq!(ancestry(&grandchild, &all), [grandchild.as_str(), child.as_str(), "old"]);
        assert!(are_related(&grandchild, &sibling, &all) && !are_related(&child, "other", &all));
    }

    #[test]
    fn restored_cluster_is_chosen_only_if_it_ran_last_and_descends_from_all_others() {
        let (child, sibling) = (restored("old", 1), restored("old", 2));
        let choose = |seen: &[(&str, i64)]| {
            let candidates: Vec<_> = seen.iter().map(|(id, at)| (id.to_string(), Millis(*at))).collect();
            let all: Vec<_> = candidates.iter().map(|(id, _)| id.clone()).collect();
            latest(&candidates, &all).map(str::to_owned)
        };
        assert_eq!(choose(&[("old", 1), (&child, 2)]), Some(child.clone()));
        assert_eq!(choose(&[("old", 3), (&child, 2)]), None);
        assert_eq!(choose(&[("old", 1), (&child, 2), (&sibling, 3)]), None);
        assert_eq!(choose(&[("old", 1), ("other", 2)]), None);
    }
}
