//! The live sessions of a device: the latest connection of an identity replaces older ones (device-protocols.md 2.3,
//! architecture.md, invariant 5).

use std::collections::BTreeMap;

use crate::ids::ModuleId;

/// The live sessions of a device and its modules, at most one for each. A session that was replaced is fenced: its
/// messages are ignored.
///
/// The caller chooses the session numbers and must never use one twice.
#[derive(Clone, Debug)]
pub struct SessionTable<S> {
    /// Separate from the map, because most devices have no modules.
    device: Option<(u64, S)>,
    /// At most [`MODULES_MAX`](crate::limits::MODULES_MAX).
    modules: BTreeMap<ModuleId, (u64, S)>,
}

impl<S> Default for SessionTable<S> {
    fn default() -> Self {
        Self { device: None, modules: BTreeMap::new() }
    }
}

impl<S> SessionTable<S> {
    /// Starts a session of the device or of a module. Returns the session that it replaces, which the caller must
    /// close.
    pub fn connect(&mut self, module: Option<ModuleId>, number: u64, session: S) -> Option<S> {
        let before = match module {
            None => self.device.replace((number, session)),
            Some(module) => self.modules.insert(module, (number, session)),
        };
        before.map(|(_, taken_over)| taken_over)
    }

    pub fn is_live(&self, module: Option<&ModuleId>, number: u64) -> bool {
        self.live(module, number).is_some()
    }

    /// The session if it is live.
    pub fn live(&self, module: Option<&ModuleId>, number: u64) -> Option<&S> {
        self.current(module).filter(|(live, _)| *live == number).map(|(_, session)| session)
    }

    /// The session if it is live.
    pub fn live_mut(&mut self, module: Option<&ModuleId>, number: u64) -> Option<&mut S> {
        self.current_mut(module).filter(|(live, _)| *live == number).map(|(_, session)| session)
    }

    /// The number and the live session of the device or of a module.
    pub fn current(&self, module: Option<&ModuleId>) -> Option<(u64, &S)> {
        let current = match module {
            None => self.device.as_ref(),
            Some(module) => self.modules.get(module),
        };
        current.map(|(number, session)| (*number, session))
    }

    /// The number and the live session of the device or of a module.
    pub fn current_mut(&mut self, module: Option<&ModuleId>) -> Option<(u64, &mut S)> {
        let current = match module {
            None => self.device.as_mut(),
            Some(module) => self.modules.get_mut(module),
        };
        current.map(|(number, session)| (*number, session))
    }

    /// Ends a session. Returns `None` if it was not live.
    pub fn end(&mut self, module: Option<&ModuleId>, number: u64) -> Option<S> {
        if !self.is_live(module, number) {
            return None;
        }
        let ended = match module {
            None => self.device.take(),
            Some(module) => self.modules.remove(module),
        };
        ended.map(|(_, session)| session)
    }

    /// The identities with a live session. The device itself comes first.
    pub fn identities(&self) -> impl Iterator<Item = Option<&ModuleId>> {
        self.device.iter().map(|_| None).chain(self.modules.keys().map(Some))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_latest_session_is_live() {
        let mut table = SessionTable::default();
        let module = ModuleId::new("m").unwrap();
        assert_eq!(table.connect(None, 1, "one"), None);
        assert_eq!(table.connect(Some(module.clone()), 2, "two"), None);
        assert_eq!(table.connect(None, 3, "three"), Some("one"));
        assert!(!table.is_live(None, 1));
        assert_eq!(table.live(None, 3), Some(&"three"));
        assert!(
            table.is_live(Some(&module), 2),
            "a device does not replace the session of its module"
        );
        assert!(!table.is_live(None, 2) && !table.is_live(Some(&module), 3));
        assert!(table.identities().eq([None, Some(&module)]));
        *table.live_mut(Some(&module), 2).unwrap() = "changed";
        assert_eq!(table.current_mut(Some(&module)), Some((2, &mut "changed")));
        assert_eq!(table.live_mut(None, 1), None);
    }

    #[test]
    fn replaced_session_does_not_end_its_successor() {
        let mut table = SessionTable::default();
        table.connect(None, 1, "one");
        table.connect(None, 2, "two");
        assert_eq!(table.end(None, 1), None);
        assert_eq!(table.current(None), Some((2, &"two")));
        assert_eq!(table.end(None, 2), Some("two"));
        assert_eq!(table.end(None, 2), None);
        assert_eq!(table.current(None), None);
    }
}
