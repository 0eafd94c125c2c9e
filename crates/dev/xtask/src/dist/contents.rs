//! The files that the packages share. The binary itself provides its version, script names, manual and completions.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};

use super::binary::Binary;
use super::licences;
use super::tree::{Tree, gzip, read};
use crate::command::{self, stdout};

pub const SUMMARY: &str = "Kafka broker, controller and tools in one binary, with a broker for each test";

pub struct Contents {
    pub binary: Binary,
    pub version: String,
    /// The name of this machine's architecture, which is the same in Debian and in OCI images.
    pub architecture: &'static str,
    program: Vec<u8>,
    scripts: Vec<String>,
    /// File names and contents.
    pages: Vec<(String, Vec<u8>)>,
    licences: Vec<(&'static str, Vec<u8>)>,
    readme: Vec<u8>,
}

impl Contents {
    pub fn of(binary: Binary, scratch: &Path) -> Result<Self> {
        let architecture = match std::env::consts::ARCH {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => bail!("packages can be built on x86_64 and aarch64, but not on {other}"),
        };
        let printed = stdout(binary.command().arg("--version"))?;
        let version = printed.strip_prefix("ottla ").and_then(|rest| rest.split_whitespace().next());
        let version = version.context("the binary is not ottla")?.to_owned();
        let licences = vec![
            ("LICENSE", source("LICENSE")?),
            ("THIRD-PARTY-LICENSES", licences::of_dependencies()?.into_bytes()),
        ];
        let (program, scripts, pages) = (read(&binary.path)?, scripts(&binary)?, pages(&binary, scratch)?);
        Ok(Self {
            binary,
            version,
            architecture,
            program,
            scripts,
            pages,
            licences,
            readme: source("README.md")?,
        })
    }

    /// Adds the binary and its licences below a prefix such as `usr`.
    pub fn add_binary(&self, tree: &mut Tree, prefix: &str) {
        self.add_program(tree, &format!("{prefix}/bin/ottla"));
        let documents = format!("{prefix}/share/doc/ottla");
        self.add_licences(tree, &documents);
        tree.file(&[&documents, "README.md"].join("/"), self.readme.clone());
    }

    pub fn add_program(&self, tree: &mut Tree, path: &str) {
        tree.program(path, self.program.clone());
    }

    pub fn add_licences(&self, tree: &mut Tree, directory: &str) {
        for (name, text) in &self.licences {
            tree.file(&format!("{directory}/{name}"), text.clone());
        }
    }

    /// Adds each script name, with and without `.sh`, as a link to `target`.
    pub fn add_scripts(&self, tree: &mut Tree, directory: &str, target: &str) {
        for script in &self.scripts {
            tree.link(&format!("{directory}/{script}"), target);
            tree.link(&format!("{directory}/{script}.sh"), target);
        }
    }

    /// Adds the manual pages and the completions. The directory that zsh searches differs between prefixes.
    pub fn add_shell_support(&self, tree: &mut Tree, prefix: &str, zsh_directory: &str) -> Result<()> {
        for (name, page) in &self.pages {
            tree.file(&format!("{prefix}/share/man/man1/{name}.gz"), gzip(page)?);
        }
        for (shell, path) in [
            ("bash", "bash-completion/completions/ottla"),
            ("zsh", &format!("zsh/{zsh_directory}/_ottla")),
            ("fish", "fish/vendor_completions.d/ottla.fish"),
        ] {
            let script = stdout(self.binary.command().args(["completion", shell]))?;
            let temporary = self.binary.path.to_string_lossy();
            ensure!(
                !script.contains(&*temporary),
                "the completion for {shell} contains the path {temporary}"
            );
            tree.file(&format!("{prefix}/share/{path}"), script);
        }
        Ok(())
    }
}

/// Reads a file of the checkout.
pub fn source(path: &str) -> Result<Vec<u8>> {
    read(&command::root().join(path))
}

/// Returns the names that the binary lists when it is called as a script that it does not know.
fn scripts(binary: &Binary) -> Result<Vec<String>> {
    const UNKNOWN: &str = "kafka-no-such-script";
    let output = binary.command().arg(UNKNOWN).output().context("run ottla")?;
    let message = String::from_utf8_lossy(&output.stderr);
    let words = message.split(|c: char| !c.is_ascii_lowercase() && c != '-');
    let names: Vec<_> = words.filter(|word| word.starts_with("kafka-") && *word != UNKNOWN).collect();
    ensure!(names.contains(&"kafka-topics"), "ottla does not list its script names: {message}");
    Ok(names.into_iter().map(str::to_owned).collect())
}

fn pages(binary: &Binary, scratch: &Path) -> Result<Vec<(String, Vec<u8>)>> {
    let directory = scratch.join("man");
    command::run_quietly(binary.command().arg("man").arg(&directory))?;
    let mut pages = Vec::new();
    for entry in fs::read_dir(&directory).context("list the manual pages")? {
        let entry = entry?;
        pages.push((entry.file_name().to_string_lossy().into_owned(), read(&entry.path())?));
    }
    Ok(pages)
}
