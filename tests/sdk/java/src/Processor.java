import com.azure.messaging.eventhubs.EventProcessorClientBuilder;
import com.azure.messaging.eventhubs.checkpointstore.blob.BlobCheckpointStore;
import com.azure.messaging.eventhubs.models.EventPosition;
import com.azure.storage.blob.BlobContainerClientBuilder;
import java.time.Duration;

/** The event processor of node/processor.mjs in Java. Its last argument is the file with the hub's authority. */
public final class Processor {
    public static void main(String[] arguments) throws Exception {
        Trust.everywhere(arguments[4]);
        var container = new BlobContainerClientBuilder().connectionString(arguments[2]).containerName(arguments[3]);
        new EventProcessorClientBuilder()
                .connectionString(arguments[0])
                .consumerGroup(arguments[1])
                .checkpointStore(new BlobCheckpointStore(container.buildAsyncClient()))
                .initialPartitionEventPosition(partition -> EventPosition.earliest())
                .loadBalancingUpdateInterval(Duration.ofSeconds(3))
                .partitionOwnershipExpirationInterval(Duration.ofSeconds(15))
                .processEvent(context -> {
                    long number = context.getEventData().getSequenceNumber();
                    System.out.println(context.getPartitionContext().getPartitionId() + " " + number);
                    if (number % 100 == 0) {
                        context.updateCheckpoint();
                    }
                })
                .processError(error -> System.err.println(error.getThrowable()))
                .buildEventProcessorClient()
                .start();
        Thread.currentThread().join();
    }
}
