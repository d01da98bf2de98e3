//! The settings of device provisioning (docs/features/provisioning.md).

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProvisioningSettings {
    /// Whether devices may register. Services can manage enrollments in any case.
    pub is_enabled: bool,
    /// The text with which devices name the provisioning service. It is not a secret.
    pub id_scope: String,
    /// The limit of each node, for the registrations in the partitions that it leads.
    pub registrations_per_second: u32,
    /// The number of registrations from which on new devices are refused.
    pub registrations_max: u64,
    /// The validity of issued certificates.
    pub certificate_hours: u64,
}

impl Default for ProvisioningSettings {
    fn default() -> Self {
        Self {
            is_enabled: true,
            id_scope: "0ne00000000".into(),
            registrations_per_second: 200,
            registrations_max: 1_000_000,
            certificate_hours: 90 * 24,
        }
    }
}
