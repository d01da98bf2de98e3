# '/backup/url'
backup: {schedule: "@daily", url: "ftp://x"}
