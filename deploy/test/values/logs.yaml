log: {level: "info,ironhub::frontends::mqtt=debug", format: text}
