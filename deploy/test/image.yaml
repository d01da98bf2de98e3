image: {repository: registry.example.net/ironhub}
