package main

import (
	"context"
	"log"
	"os"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"
)

func runFranz(ctx context.Context) {
	client := must(kgo.NewClient(
		kgo.SeedBrokers(server),
		kgo.DialTLS(),
		kgo.SASL(plain.Auth{User: user, Pass: password}.AsMechanism()),
		kgo.ConsumerGroup(group),
		kgo.ConsumeTopics(topic),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.SessionTimeout(sessionTimeout),
		kgo.OnPartitionsAssigned(reportAssignment),
		kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelInfo, nil)),
	))
	defer client.Close()
	for ctx.Err() == nil {
		fetches := client.PollFetches(ctx)
		fetches.EachError(func(_ string, partition int32, err error) { log.Println(partition, err) })
		fetches.EachRecord(func(record *kgo.Record) {
			report("read", record.Partition, record.Offset, string(record.Value))
		})
	}
}

func reportAssignment(_ context.Context, client *kgo.Client, added map[string][]int32) {
	_, generation := client.GroupMetadata()
	for _, partition := range added[topic] {
		report("assigned", partition)
		report("owns", partition, generation)
	}
	// The default strategy is cooperative, so the member keeps partitions of the generation before.
	for partition := range client.CommittedOffsets()[topic] {
		report("owns", partition, generation)
	}
}
