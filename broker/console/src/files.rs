//! The files in `assets`, except the page itself. A test compares this list with the directory.

macro_rules! files {
    ($($name:literal,)*) => {
        /// The name and the content of each file, sorted by name.
        pub(crate) const FILES: &[(&str, &str)] =
            &[$(($name, include_str!(concat!("../assets/", $name)))),*];
    };
}

files! {
    "app.js",
    "base.css",
    "icon.svg",
    "pages.css",
    "pages/access.js",
    "pages/bulk.js",
    "pages/client_address.js",
    "pages/cluster.js",
    "pages/device.js",
    "pages/device_forms.js",
    "pages/devices.js",
    "pages/enrollment.js",
    "pages/enrollment_actions.js",
    "pages/enrollment_forms.js",
    "pages/first_minute.js",
    "pages/growth.js",
    "pages/job_forms.js",
    "pages/jobs.js",
    "pages/message.js",
    "pages/messages.js",
    "pages/moves.js",
    "pages/nodes.js",
    "pages/outage.js",
    "pages/overview.js",
    "pages/provisioning.js",
    "pages/rollout_effects.js",
    "pages/routes.js",
    "pages/settings.js",
    "pages/sign_in.js",
    "pages/stream.js",
    "parts/api.js",
    "parts/chart.js",
    "parts/controls.js",
    "parts/dialog.js",
    "parts/finder.js",
    "parts/finder_sources.js",
    "parts/format.js",
    "parts/paging.js",
    "parts/render.js",
    "parts/search.js",
    "parts/setting_texts.js",
    "parts/state.js",
    "parts/twin.js",
}
