// Runs the Azure SDK for Go for the tests. The commands `events`, `checkpoints` and `blobs` read a request as JSON from
// standard input and write the answer as JSON to standard output.
package main

import (
	"context"
	"encoding/json"
	"log"
	"os"
	"time"
)

// limit turns a hang into an error.
const limit = 2 * time.Minute

func main() {
	switch os.Args[1] {
	case "events":
		answer(readEvents)
	case "checkpoints":
		answer(processEvents)
	case "blobs":
		answer(useBlobs)
	default:
		log.Fatalf("%s is not a command", os.Args[1])
	}
}

// answer decodes the request, runs the command, and encodes its result or error.
func answer[Request any](run func(context.Context, Request) (any, error)) {
	var request Request
	decoder := json.NewDecoder(os.Stdin)
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&request); err != nil {
		log.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	result, err := run(ctx, request)
	if err != nil {
		result = map[string]string{"error": err.Error()}
	}
	if err := json.NewEncoder(os.Stdout).Encode(result); err != nil {
		log.Fatal(err)
	}
}
