import com.microsoft.azure.sdk.iot.device.ClientOptions;
import com.microsoft.azure.sdk.iot.device.DeviceClient;
import com.microsoft.azure.sdk.iot.device.IotHubClientProtocol;
import com.microsoft.azure.sdk.iot.device.IotHubStatusCode;
import com.microsoft.azure.sdk.iot.device.Message;
import com.microsoft.azure.sdk.iot.device.exceptions.IotHubClientException;
import com.microsoft.azure.sdk.iot.device.twin.Twin;
import com.microsoft.azure.sdk.iot.device.twin.TwinCollection;
import com.microsoft.azure.sdk.iot.service.registry.Device;
import com.microsoft.azure.sdk.iot.service.registry.DeviceStatus;
import com.microsoft.azure.sdk.iot.service.registry.RegistryClient;

/** Uses version 2 of the SDKs, with the arguments of Version1. */
public class Version2 {
    private static final int TIMEOUT_MS = 10_000;

    public static void main(String[] args) throws Exception {
        Thread.currentThread().setUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            System.exit(1);
        });
        Trust.everywhere(args[3]);
        if (args[0].equals("service")) {
            RegistryClient registry = new RegistryClient(args[1]);
            Device device = registry.getDevice(args[2]);
            device.setStatus(DeviceStatus.Disabled);
            registry.updateDevice(device);
        } else {
            useDevice(args[0], args[1], args[3]);
        }
        System.exit(0);
    }

    private static void useDevice(String transport, String connectionString, String ca) throws Exception {
        String protocol = transport.equals("mqtt") ? "MQTT" : transport.toUpperCase() + "S";
        ClientOptions options = ClientOptions.builder().sslContext(Trust.context(ca)).build();
        DeviceClient client = new DeviceClient(connectionString, IotHubClientProtocol.valueOf(protocol), options);
        client.open(false);
        client.sendEvent(new Message(transport));
        for (int attempt = 1; System.getenv("TWINS").contains(transport); attempt++) {
            try {
                useTwin(client, transport);
                return;
            } catch (IotHubClientException error) {
                // The SDK sometimes loses a response that arrives quickly (docs/reference/known-issues.md).
                if (attempt == 8 || error.getStatusCode() != IotHubStatusCode.DEVICE_OPERATION_TIMED_OUT) {
                    throw error;
                }
                System.out.println(error.getMessage());
            }
        }
    }

    private static void useTwin(DeviceClient client, String name) throws Exception {
        client.subscribeToDesiredProperties((twin, context) -> {}, null, TIMEOUT_MS);
        Twin twin = client.getTwin(TIMEOUT_MS);
        TwinCollection reported = twin.getReportedProperties();
        reported.put(name, twin.getDesiredProperties().get("wanted"));
        client.updateReportedProperties(reported, TIMEOUT_MS);
    }
}
