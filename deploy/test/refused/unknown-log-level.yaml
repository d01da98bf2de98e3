# '/log/level'
log: {level: loud}
