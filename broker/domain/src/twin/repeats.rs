//! Recognizes a reported patch that a session sends again because the reply of the former leader was lost.

use super::Twin;
use crate::HubError;

/// Identifies a patch among all patches of an identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PatchNumber {
    /// The epoch of the session.
    pub session: u64,
    /// Increases with each request of the session.
    pub request: u64,
    /// The oldest request of the session that has no reply. Earlier ones will not be repeated.
    pub unanswered: u64,
}

/// The patches that were applied while their session had no reply for them. Sessions limit their open requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecentPatches {
    /// The epoch of the session.
    pub session: u64,
    /// The number of each request with the resulting `$version`, in order.
    pub applied: Vec<(u64, u64)>,
}

impl Twin {
    /// The result of a patch that was processed before. Patches are processed in order, so one that is older than the last
    /// applied one, and is not listed, was refused.
    pub fn find_patch(&self, number: PatchNumber) -> Option<Result<u64, HubError>> {
        let recent =
            self.recent_patches.as_ref().filter(|patches| patches.session == number.session)?;
        let (request, version) =
            recent.applied.iter().find(|(request, _)| *request >= number.request)?;
        if *request != number.request {
            let why = "the update was refused; send it again to learn why";
            return Some(Err(HubError::InvalidArgument(why.into())));
        }
        Some(Ok(*version))
    }

    /// Remembers the patch that was just applied.
    pub fn note_patch(&mut self, number: Option<PatchNumber>) {
        let recent = self.recent_patches.take();
        let Some(PatchNumber { session, request, unanswered }) = number else { return };
        let mut applied =
            recent.filter(|patches| patches.session == session).unwrap_or_default().applied;
        applied.retain(|(request, _)| *request >= unanswered);
        applied.push((request, self.reported.version));
        self.recent_patches = Some(RecentPatches { session, applied });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn number(session: u64, request: u64, unanswered: u64) -> PatchNumber {
        PatchNumber { session, request, unanswered }
    }

    #[test]
    fn a_repeated_patch_gets_its_first_result() {
        let mut twin = Twin::default();
        for (request, version) in [(3, 10), (5, 11)] {
            twin.reported.version = version;
            twin.note_patch(Some(number(7, request, 3)));
        }
        assert_eq!(twin.find_patch(number(7, 3, 3)), Some(Ok(10)));
        assert!(matches!(twin.find_patch(number(7, 4, 3)), Some(Err(_))));
        assert_eq!(twin.find_patch(number(7, 5, 3)), Some(Ok(11)));
        assert_eq!(twin.find_patch(number(7, 6, 3)), None);
        assert_eq!(twin.find_patch(number(8, 3, 3)), None);
    }

    #[test]
    fn answered_patches_are_forgotten() {
        let mut twin = Twin::default();
        (1..100).for_each(|request| twin.note_patch(Some(number(7, request, request))));
        assert_eq!(twin.recent_patches.unwrap().applied.len(), 1);
    }
}
