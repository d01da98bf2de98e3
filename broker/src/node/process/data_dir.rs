//! Protects the data directory. It contains keys of devices and of the hub, so only the user that runs the hub may read
//! it.

use std::fs::{self, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;

use anyhow::Context;

/// Permission bits of the group and of other users.
const FOREIGN: u32 = 0o077;

/// Creates the data directory, or removes the permissions of other users from an existing one. New files of this process
/// will also be readable only for its user.
pub(crate) fn open(dir: &Path) -> anyhow::Result<()> {
    // SAFETY: the call has no preconditions and cannot fail.
    unsafe { libc::umask(FOREIGN as libc::mode_t) };
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir)
        .with_context(|| format!("--data-dir {}: cannot create the directory", dir.display()))?;
    close(dir).with_context(|| {
        let dir = dir.display();
        format!(
            "--data-dir {dir}: other users can read it; change its owner, or run chmod 700 {dir}"
        )
    })
}

/// The directory itself may be a mounted volume of another user, and only the owner can change its permissions. In this
/// case, restrict the directories in it, which belong to the hub.
fn close(dir: &Path) -> std::io::Result<()> {
    match close_one(dir) {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {}
        closed => return closed,
    }
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            close_one(&entry.path())?;
        }
    }
    Ok(())
}

fn close_one(dir: &Path) -> std::io::Result<()> {
    let mode = fs::metadata(dir)?.permissions().mode();
    if mode & FOREIGN == 0 {
        return Ok(());
    }
    fs::set_permissions(dir, Permissions::from_mode(mode & !FOREIGN))?;
    tracing::info!(dir = %dir.display(), "removed read permission for other users");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permissions_of_other_users_are_removed() {
        let dir = std::env::temp_dir().join(format!("ironhub-data-dir-{}", std::process::id()));
        fs::create_dir(&dir).unwrap();
        fs::set_permissions(&dir, Permissions::from_mode(0o755)).unwrap();
        for _ in 0..2 {
            open(&dir).unwrap();
            assert_eq!(fs::metadata(&dir).unwrap().permissions().mode() & 0o777, 0o700);
        }
        fs::write(dir.join("new"), b"secret").unwrap();
        let mode = fs::metadata(dir.join("new")).unwrap().permissions().mode();
        assert_eq!(mode & FOREIGN, 0);
        fs::remove_dir_all(dir).unwrap();
    }
}
