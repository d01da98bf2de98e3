import com.azure.messaging.eventhubs.EventHubClientBuilder;
import com.microsoft.azure.sdk.iot.device.DeviceClient;
import com.microsoft.azure.sdk.iot.device.IotHubClientProtocol;
import com.microsoft.azure.sdk.iot.device.IotHubMessageResult;
import com.microsoft.azure.sdk.iot.device.Message;
import com.microsoft.azure.sdk.iot.service.messaging.IotHubServiceClientProtocol;
import com.microsoft.azure.sdk.iot.service.messaging.MessagingClient;
import java.util.concurrent.CountDownLatch;

public class QuickStart {
    public static void main(String[] arguments) throws Exception {
        switch (arguments[0]) {
            case "device" -> device();
            case "service" -> service();
            case "events" -> events();
        }
    }

    /** Sends a message, then waits for one. */
    static void device() throws Exception {
        var client = new DeviceClient(System.getenv("DEVICE_CONNECTION_STRING"), IotHubClientProtocol.MQTT);
        var received = new CountDownLatch(1);
        client.setMessageCallback((message, context) -> {
            System.out.println("device received: " + new String(message.getBytes()));
            received.countDown();
            return IotHubMessageResult.COMPLETE;
        }, null);
        client.open(true);
        client.sendEvent(new Message("hello from Java"));
        received.await();
        client.close();
    }

    /** Sends a message to the device. */
    static void service() throws Exception {
        var client = new MessagingClient(
            System.getenv("IRONHUB_SERVICE_CONNECTION_STRING"), IotHubServiceClientProtocol.AMQPS);
        client.open();
        client.send("dev1", new com.microsoft.azure.sdk.iot.service.messaging.Message("hello device"));
        client.close();
    }

    /** Prints the messages of all devices, from the oldest on. */
    static void events() {
        var client = new EventHubClientBuilder()
            .connectionString(System.getenv("IRONHUB_EVENTHUB_CONNECTION_STRING"))
            .consumerGroup("$Default")
            .buildAsyncConsumerClient();
        client.receive().toStream().forEach(event -> {
            var data = event.getData();
            var sender = data.getSystemProperties().get("iothub-connection-device-id");
            System.out.println(sender + " sent: " + data.getBodyAsString());
        });
    }
}
