# image.repository: required
image: {repository: ""}
