import com.microsoft.azure.eventhubs.EventData;
import com.microsoft.azure.eventprocessorhost.CloseReason;
import com.microsoft.azure.eventprocessorhost.EventProcessorHost;
import com.microsoft.azure.eventprocessorhost.EventProcessorOptions;
import com.microsoft.azure.eventprocessorhost.IEventProcessor;
import com.microsoft.azure.eventprocessorhost.PartitionContext;
import com.microsoft.azure.eventprocessorhost.PartitionManagerOptions;
import java.time.Duration;

/**
 * Runs an EventProcessorHost until standard input ends. Arguments: the connection strings of the events and of the storage, and
 * the container. Prints "DEVICE BODY" for each event, and checkpoints each batch.
 */
public final class LeaseHost implements IEventProcessor {
    public static void main(String[] arguments) throws Exception {
        // The threads of the SDK would keep the program running.
        Thread.currentThread().setUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            System.exit(1);
        });
        String name = EventProcessorHost.createHostName("test");
        EventProcessorHost host = EventProcessorHost.EventProcessorHostBuilder.newBuilder(name, "$Default")
            .useAzureStorageCheckpointLeaseManager(arguments[1], arguments[2], null)
            .useEventHubConnectionString(arguments[0])
            .build();
        // With the defaults, hosts take minutes to share the partitions.
        PartitionManagerOptions times = host.getPartitionManagerOptions();
        times.setLeaseRenewIntervalInSeconds(3);
        times.setLeaseDurationInSeconds(15);
        times.setStartupScanDelayInSeconds(1);
        times.setFastScanIntervalInSeconds(1);
        times.setSlowScanIntervalInSeconds(2);
        EventProcessorOptions options = new EventProcessorOptions();
        // The host stops only after its receivers have timed out.
        options.setReceiveTimeOut(Duration.ofSeconds(2));
        options.setExceptionNotification(failure -> failure.getException().printStackTrace());
        host.registerEventProcessor(LeaseHost.class, options).get();
        System.in.readAllBytes();
        host.unregisterEventProcessor().get();
        System.exit(0);
    }

    @Override
    public void onEvents(PartitionContext context, Iterable<EventData> events) throws Exception {
        for (EventData event : events) {
            Object device = event.getSystemProperties().get("iothub-connection-device-id");
            System.out.println(device + " " + new String(event.getBytes()));
        }
        context.checkpoint().get();
    }

    @Override
    public void onError(PartitionContext context, Throwable error) {
        error.printStackTrace();
    }

    @Override
    public void onOpen(PartitionContext context) {}

    @Override
    public void onClose(PartitionContext context, CloseReason reason) {}
}
