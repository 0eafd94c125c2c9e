//! The directory of one run: its plan in `plan.json`, its outcomes in `outcomes.tsv`, and the logs.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::outcome::{Attempt, ClusterType, Method, Outcome};

const PLAN: &str = "plan.json";
const OUTCOMES: &str = "outcomes.tsv";

/// What a run tests.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Plan {
    /// Ottla's binary, or `None` for Apache Kafka's processes.
    pub binary: Option<PathBuf>,
    pub cluster: ClusterType,
    /// Whether the run has all methods for its type of cluster.
    pub is_whole: bool,
    /// Includes the skipped methods, so that one has no result if its entry is removed later.
    pub methods: Vec<Method>,
}

/// The stored form of a run.
pub struct Store {
    directory: PathBuf,
    plan: Plan,
}

impl Store {
    /// Starts a run in a directory. Replaces an earlier run there, and rejects a directory with other contents.
    pub fn create(directory: &Path, plan: Plan) -> Result<Self> {
        if Self::open(directory).is_ok() {
            fs::remove_dir_all(directory).context("remove the previous run")?;
        }
        fs::create_dir_all(directory).with_context(|| format!("create {}", directory.display()))?;
        let is_empty = fs::read_dir(directory)?.next().is_none();
        ensure!(is_empty, "{} is neither empty nor the directory of a run", directory.display());
        let methods: Vec<&str> = plan.methods.iter().map(|method| method.0.as_str()).collect();
        let stored = json!({
            "binary": plan.binary,
            "cluster": plan.cluster.name(),
            "whole": plan.is_whole,
            "methods": methods,
        });
        fs::write(directory.join(PLAN), format!("{stored:#}\n"))?;
        fs::write(directory.join(OUTCOMES), "")?;
        Ok(Self { directory: directory.canonicalize()?, plan })
    }

    pub fn open(directory: &Path) -> Result<Self> {
        let path = directory.join(PLAN);
        let text = fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))?;
        let plan =
            parse_plan(&text).with_context(|| format!("{} is not the plan of a run", path.display()))?;
        Ok(Self { directory: directory.canonicalize()?, plan })
    }

    pub fn directory(&self) -> &Path {
        &self.directory
    }

    pub fn plan(&self) -> &Plan {
        &self.plan
    }

    /// Returns the directory for the logs of the workers, and of the tests that do not pass.
    pub fn logs(&self, attempt: Attempt) -> PathBuf {
        self.directory.join(format!("attempt-{}", attempt.number()))
    }

    /// Adds all outcomes of one method in one write, so that an interrupted run keeps only complete methods.
    pub fn append(&self, outcomes: &[Outcome]) -> Result<()> {
        let lines: String = outcomes.iter().map(|outcome| outcome.to_stored() + "\n").collect();
        let mut file = File::options().append(true).open(self.directory.join(OUTCOMES))?;
        file.write_all(lines.as_bytes()).context("store the outcomes")
    }

    pub fn outcomes(&self) -> Result<Vec<Outcome>> {
        let text = fs::read_to_string(self.directory.join(OUTCOMES)).context("read the stored outcomes")?;
        text.lines().map(Outcome::parse_stored).collect()
    }
}

fn parse_plan(text: &str) -> Option<Plan> {
    let stored: Value = serde_json::from_str(text).ok()?;
    let methods = stored["methods"].as_array()?.iter().map(|it| Some(Method(it.as_str()?.to_owned())));
    Some(Plan {
        binary: stored.get("binary")?.as_str().map(PathBuf::from),
        cluster: ClusterType::parse(stored["cluster"].as_str()?)?,
        is_whole: stored["whole"].as_bool()?,
        methods: methods.collect::<Option<_>>()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan() -> Plan {
        let methods = vec![Method("ATest#run()".to_owned())];
        Plan { binary: Some("/bin/ottla".into()), cluster: ClusterType::Combined, is_whole: true, methods }
    }

    #[test]
    fn run_is_read_back_until_a_new_one_replaces_it() {
        let directory = tempfile::tempdir().unwrap();
        let outcomes = [Outcome::lost(&plan().methods[0], Attempt::First, "two\nlines")];
        Store::create(directory.path(), plan()).unwrap().append(&outcomes).unwrap();
        let store = Store::open(directory.path()).unwrap();
        assert_eq!((store.plan(), &store.outcomes().unwrap()[..]), (&plan(), &outcomes[..]));
        assert_eq!(Store::create(directory.path(), plan()).unwrap().outcomes().unwrap(), []);
    }

    #[test]
    fn directory_with_other_files_is_not_replaced() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join(PLAN), "{}").unwrap();
        assert!(Store::create(directory.path(), plan()).is_err());
        assert_eq!(fs::read_to_string(directory.path().join(PLAN)).unwrap(), "{}");
    }
}
