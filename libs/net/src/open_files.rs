//! The open file limit, from which servers derive their connection limits.

/// The process's soft limit on open files: `usize::MAX` if unlimited, `None` if unknown.
pub fn open_file_limit() -> Option<usize> {
    parse(&std::fs::read_to_string("/proc/self/limits").ok()?)
}

fn parse(limits: &str) -> Option<usize> {
    let line = limits
        .lines()
        .find_map(|line| line.strip_prefix("Max open files"))?;
    let soft = line.split_whitespace().next()?;
    Some(soft.parse().unwrap_or(usize::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_soft_limit_applies() {
        let text = "Limit  Soft Limit  Hard Limit  Units\nMax open files  1024  4096  files\n";
        assert_eq!(parse(text), Some(1024));
        let unlimited = "Max open files  unlimited  unlimited  files\n";
        assert_eq!(parse(unlimited), Some(usize::MAX));
        assert_eq!(parse(""), None);
        assert_ne!(open_file_limit(), Some(0));
    }
}
