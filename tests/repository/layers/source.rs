//! Reads a crate's files, and finds what each imports.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use crate::in_crate;

pub(super) struct Source {
    /// The text of each module without comments and tests, by a name such as `call/run`.
    pub(super) code: BTreeMap<String, String>,
}

impl Source {
    pub(super) fn read() -> Self {
        Self::read_folder("src")
    }

    pub(super) fn read_folder(folder: &str) -> Self {
        let mut code = BTreeMap::new();
        read(&in_crate(folder), "", &mut code);
        Self { code }
    }

    /// The modules that define what each module imports.
    pub(super) fn imports(&self) -> BTreeMap<String, BTreeSet<String>> {
        let paths: BTreeMap<_, _> = (self.code.keys())
            .map(|module| (module.as_str(), self.paths_in(module)))
            .collect();
        let defining = |path: &String| {
            let (mut module, mut name) = self.split(path);
            // follow `pub use`
            while let Some(export) = paths.get(&*module).into_iter().flatten().find(|export| {
                !name.is_empty()
                    && self.split(export).1 == name
                    && export.starts_with(&format!("{module}/"))
                    && self.split(export).0 != module
            }) {
                (module, name) = self.split(export);
            }
            module
        };
        let imports = paths.iter().map(|(module, paths)| {
            let others = paths.iter().map(defining);
            let others = others.filter(|other| other != module);
            ((*module).to_owned(), others.collect())
        });
        imports.collect()
    }

    /// The longest start of the path that is a module, and the name after it.
    fn split(&self, path: &str) -> (String, String) {
        let (mut module, mut name) = (path, "");
        while !self.code.contains_key(module)
            && let Some(parts) = module.rsplit_once('/')
        {
            (module, name) = parts;
        }
        (module.to_owned(), name.to_owned())
    }

    /// The paths into this crate that a module writes, from the root and with `/`.
    fn paths_in(&self, module: &str) -> Vec<String> {
        let absolute = |path: String| {
            let (first, rest) = path.split_once('/')?;
            let mut whole: Vec<_> = module.split('/').collect();
            match first {
                "crate" => return Some(rest.to_owned()),
                "self" | "super" => {}
                child if self.code.contains_key(&format!("{module}/{child}")) => {}
                _ => return None,
            }
            for part in path.split('/').filter(|part| *part != "self") {
                match part {
                    "super" => _ = whole.pop(),
                    part => whole.push(part),
                }
            }
            // in an inline module, `super` is the file itself
            (self.code.contains_key(*whole.first()?)).then(|| whole.join("/"))
        };
        let paths = written_paths(self.code.get(module).unwrap());
        paths.into_iter().filter_map(absolute).collect()
    }
}

fn read(folder: &Path, prefix: &str, code: &mut BTreeMap<String, String>) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap().to_str().unwrap();
        if ["bin", "lib", "simulation", "tests"].contains(&name) {
            continue;
        }
        let module = format!("{prefix}{name}");
        if path.is_dir() {
            read(&path, &format!("{module}/"), code);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path).unwrap();
            let text = text.split("\nmod tests {").next().unwrap();
            let lines = text.lines().filter(|line| !line.trim().starts_with("//"));
            let lines = lines.map(|line| line.replace("pub(in crate::", "pub(in "));
            let module = module.trim_end_matches("/mod").to_owned();
            code.insert(module, lines.collect::<Vec<_>>().join("\n"));
        }
    }
}

/// Every `a::b::c` in the code as `a/b/c`, with groups in braces written out.
fn written_paths(code: &str) -> Vec<String> {
    let (mut paths, mut path) = (Vec::new(), String::new());
    // the start of the paths in each open brace; empty if the brace isn't a group
    let mut groups: Vec<String> = Vec::new();
    for character in code.replace('/', " ").replace("::", "/").chars() {
        if character.is_alphanumeric() || "_/$".contains(character) {
            path.push(character);
            continue;
        }
        let whole = groups.last().cloned().unwrap_or_default() + &path;
        match character {
            '{' if path.ends_with('/') => groups.push(whole),
            _ => {
                paths.extend((!path.is_empty()).then_some(whole));
                match character {
                    '{' => groups.push(String::new()),
                    '}' => drop(groups.pop()),
                    _ => {}
                }
            }
        }
        path.clear();
    }
    paths
}
