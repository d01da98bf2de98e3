backup:
  schedule: "17 3 * * *"
  url: s3://backups/ironhub/
  existingSecret: backup-credentials
  recipients: [age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p]
