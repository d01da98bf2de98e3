// A member of a group, with the client that the argument names. ../member_programs.py describes its input and output.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"
)

const (
	user           = "$ConnectionString"
	sessionTimeout = 10 * time.Second
)

var (
	server   = os.Getenv("KAFKA_SERVER")
	password = os.Getenv("KAFKA_PASSWORD")
	topic    = os.Getenv("KAFKA_TOPIC")
	group    = os.Getenv("KAFKA_GROUP")
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	clients := map[string]func(context.Context){"franz-go": runFranz, "sarama": runSarama, "amqp": runAMQP}
	clients[os.Args[1]](ctx)
}

func report(words ...any) {
	fmt.Println(append([]any{os.Getpid()}, words...)...)
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
