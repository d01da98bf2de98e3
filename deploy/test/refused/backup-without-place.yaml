# backup: set existingClaim, url, or existingSecret
backup: {schedule: "17 3 * * *"}
