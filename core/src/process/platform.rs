//! The operating system as a [`Platform`].

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use super::system;
use crate::base::platform::{FileInfo, Platform};
use crate::base::token::random_bits;

pub(crate) const NATIVE: Platform = Platform {
    random: random_bits,
    read,
    metadata,
    variable: |name| std::env::var_os(name),
    home: std::env::home_dir,
    user: system::user,
    host_name: system::host_name,
    process_id: || Some(std::process::id()),
    is_windows: cfg!(windows),
};

fn read(path: &Path, limit: usize) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(limit as u64).read_to_end(&mut bytes));
    read.map(|_| bytes).map_err(|error| error.to_string())
}

fn metadata(path: &Path) -> io::Result<FileInfo> {
    let file = path.metadata()?;
    #[cfg(unix)]
    let is_open_to_others = std::os::unix::fs::MetadataExt::mode(&file) & 0o077 != 0;
    #[cfg(windows)]
    let is_open_to_others = false;
    Ok(FileInfo { is_file: file.is_file(), size: file.len(), is_open_to_others })
}
