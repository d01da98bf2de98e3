package main

import (
	"context"

	"github.com/Azure/azure-sdk-for-go/sdk/messaging/azeventhubs/v2"
)

// runAMQP reads all partitions with the Event Hubs SDK, for the comparison of costs. It stores no checkpoints.
func runAMQP(ctx context.Context) {
	client := must(azeventhubs.NewConsumerClientFromConnectionString(password, "", "$Default", nil))
	options := &azeventhubs.PartitionClientOptions{StartPosition: azeventhubs.StartPosition{Earliest: new(true)}}
	for _, id := range must(client.GetEventHubProperties(ctx, nil)).PartitionIDs {
		partition := must(client.NewPartitionClient(id, options))
		go func() {
			for {
				// The SDK prefetches 300 events regardless of this count.
				event := must(partition.ReceiveEvents(context.Background(), 1, nil))[0]
				report("read", id, event.SequenceNumber, string(event.Body))
			}
		}()
	}
	<-ctx.Done()
}
