import com.microsoft.azure.sdk.iot.device.DeviceClient;
import com.microsoft.azure.sdk.iot.device.DeviceTwin.Property;
import com.microsoft.azure.sdk.iot.device.DeviceTwin.PropertyCallBack;
import com.microsoft.azure.sdk.iot.device.IotHubClientProtocol;
import com.microsoft.azure.sdk.iot.device.IotHubEventCallback;
import com.microsoft.azure.sdk.iot.device.Message;
import com.microsoft.azure.sdk.iot.service.Device;
import com.microsoft.azure.sdk.iot.service.DeviceStatus;
import com.microsoft.azure.sdk.iot.service.RegistryManager;
import java.util.HashSet;
import java.util.Set;
import java.util.concurrent.Semaphore;

/** Uses version 1 of the SDKs. Arguments: service, mqtt or amqp; a connection string; a device id; the CA file. */
public class Version1 {
    public static void main(String[] args) throws Exception {
        Thread.currentThread().setUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            System.exit(1);
        });
        Trust.everywhere(args[3]);
        if (args[0].equals("service")) {
            RegistryManager registry = RegistryManager.createFromConnectionString(args[1]);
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
        DeviceClient client = new DeviceClient(connectionString, IotHubClientProtocol.valueOf(protocol));
        client.setOption("SetCertificatePath", ca);
        client.open();
        Semaphore responses = new Semaphore(0);
        IotHubEventCallback onResponse = (status, context) -> {
            System.out.println(status);
            responses.release();
        };
        client.sendEventAsync(new Message(transport), onResponse, null);
        responses.acquire();
        if (System.getenv("TWINS").contains(transport)) {
            PropertyCallBack<String, Object> onDesired = (name, value, context) -> {};
            client.startDeviceTwin(onResponse, null, onDesired, null);
            responses.acquire();
            client.sendReportedProperties(new HashSet<>(Set.of(new Property(transport, "yes"))));
            // The responses do not name their request, so the test ends this program when it sees the property.
            System.in.read();
        }
    }
}
