// Runs the older Event Hubs SDK for Go as Filebeat and Telegraf use it, until standard input ends.
// Prints "DEVICE BODY" for each event.
//
//	readers filebeat EVENTS STORAGE_ACCOUNT STORAGE_KEY CONTAINER
//	readers telegraf EVENTS DIRECTORY
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"time"

	eventhub "github.com/Azure/azure-event-hubs-go/v3"
	"github.com/Azure/azure-event-hubs-go/v3/eph"
	"github.com/Azure/azure-event-hubs-go/v3/persist"
	"github.com/Azure/azure-event-hubs-go/v3/storage"
	"github.com/Azure/azure-storage-blob-go/azblob"
	"github.com/Azure/go-autorest/autorest/azure"
)

type reader interface {
	Close(context.Context) error
}

func main() {
	ctx := context.Background()
	var running reader
	switch os.Args[1] {
	case "filebeat":
		running = startHost(ctx, os.Args[2], os.Args[3], os.Args[4], os.Args[5])
	case "telegraf":
		running = startReceivers(ctx, os.Args[2], os.Args[3])
	default:
		log.Fatalf("%s is not a command", os.Args[1])
	}
	must(io.ReadAll(os.Stdin))
	// The host returns the last error of a receiver, such as its cancellation or the loss of its partition.
	if err := running.Close(ctx); err != nil {
		log.Print(err)
	}
}

// startHost starts a processor with leases and checkpoints in https://ACCOUNT.blob.core.windows.net.
func startHost(ctx context.Context, events, account, key, container string) reader {
	credential := must(azblob.NewSharedKeyCredential(account, key))
	store := must(storage.NewStorageLeaserCheckpointer(credential, account, container, azure.PublicCloud))
	host := must(eph.NewFromConnectionString(ctx, events, store, store, eph.WithNoBanner()))
	must(host.RegisterHandler(ctx, printEvent))
	check(host.StartNonBlocking(ctx))
	return host
}

// startReceivers reads all partitions, and stores their offsets in files.
func startReceivers(ctx context.Context, events, directory string) reader {
	// The SDK fails if a partition has neither a file nor a start position (docs/guides/telegraf.md).
	var options []eventhub.ReceiveOption
	if _, err := os.Stat(directory); err != nil {
		options = append(options, eventhub.ReceiveFromTimestamp(time.Now().Add(-time.Hour)))
	}
	offsets := must(persist.NewFilePersister(directory))
	hub := must(eventhub.NewHubFromConnectionString(events, eventhub.HubWithOffsetPersistence(offsets)))
	for _, partition := range must(hub.GetRuntimeInformation(ctx)).PartitionIDs {
		must(hub.Receive(ctx, partition, printEvent, options...))
	}
	return hub
}

func printEvent(_ context.Context, event *eventhub.Event) error {
	_, err := fmt.Println(*event.SystemProperties.IoTHubDeviceConnectionID, string(event.Data))
	return err
}

func must[Value any](value Value, err error) Value {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
