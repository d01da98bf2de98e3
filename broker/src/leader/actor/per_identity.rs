//! State that a part keeps for a device and for each of its modules.

use ironhub_domain::ids::ModuleId;

/// Throughout the actor, a `module` of `None` means the device itself.
#[derive(Default)]
pub(super) struct PerIdentity<T> {
    device: T,
    /// Sorted by id. Smaller than a map: no device has more than [`MODULES_MAX`](ironhub_domain::limits::MODULES_MAX).
    #[expect(clippy::box_collection, reason = "a device without modules pays only for a pointer")]
    modules: Option<Box<Vec<(ModuleId, T)>>>,
}

impl<T: Default> PerIdentity<T> {
    pub(super) fn get(&self, module: Option<&ModuleId>) -> Option<&T> {
        let Some(module) = module else { return Some(&self.device) };
        let modules = self.modules.as_ref()?;
        Some(&modules[search(modules, module).ok()?].1)
    }

    pub(super) fn get_mut(&mut self, module: Option<&ModuleId>) -> Option<&mut T> {
        let Some(module) = module else { return Some(&mut self.device) };
        let modules = self.modules.as_mut()?;
        let index = search(modules, module).ok()?;
        Some(&mut modules[index].1)
    }

    pub(super) fn get_or_default(&mut self, module: Option<&ModuleId>) -> &mut T {
        self.get_or_insert_with(module, T::default)
    }

    pub(super) fn get_or_insert_with(
        &mut self,
        module: Option<&ModuleId>,
        create: impl FnOnce() -> T,
    ) -> &mut T {
        let Some(module) = module else { return &mut self.device };
        let modules = self.modules.get_or_insert_default();
        let index = search(modules, module).unwrap_or_else(|index| {
            modules.insert(index, (module.clone(), create()));
            index
        });
        &mut modules[index].1
    }

    /// Removes the value of a module, or replaces that of the device by the default.
    pub(super) fn take(&mut self, module: Option<&ModuleId>) -> T {
        let Some(module) = module else { return std::mem::take(&mut self.device) };
        let Some(modules) = &mut self.modules else { return T::default() };
        search(modules, module).map(|index| modules.remove(index).1).unwrap_or_default()
    }

    pub(super) fn into_values(self) -> impl Iterator<Item = T> {
        let modules = self.modules.into_iter().flat_map(|modules| *modules);
        std::iter::once(self.device).chain(modules.map(|(_, value)| value))
    }
}

fn search<T>(modules: &[(ModuleId, T)], module: &ModuleId) -> Result<usize, usize> {
    modules.binary_search_by(|(id, _)| id.cmp(module))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_identity_has_its_own_value() {
        let [a, b, c] = ["a", "b", "c"].map(|id| ModuleId::new(id).unwrap());
        let mut values = PerIdentity::<u8>::default();
        for (module, value) in [(Some(&c), 3), (None, 9), (Some(&a), 1), (Some(&b), 2)] {
            *values.get_or_default(module) = value;
        }
        assert_eq!(*values.get_or_insert_with(Some(&a), || 7), 1);
        assert_eq!(values.take(Some(&b)), 2);
        assert_eq!(values.take(Some(&b)), 0);
        assert_eq!(values.get(Some(&b)), None);
        assert_eq!(values.get_mut(Some(&c)), Some(&mut 3));
        assert_eq!(values.take(None), 9);
        assert!(values.into_values().eq([0, 1, 3]));
    }
}
