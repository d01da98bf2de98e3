using System.Security.Cryptography;
using System.Security.Cryptography.X509Certificates;
using System.Text;
using Azure.Messaging.EventHubs.Consumer;
using Microsoft.Azure.Devices;
using Microsoft.Azure.Devices.Client;
using MQTTnet;
using MQTTnet.Formatter;
using MQTTnet.Protocol;

string Variable(string name) => Environment.GetEnvironmentVariable(name) ?? throw new Exception($"{name} is not set");

// Sends a message, then waits for one.
async Task Device()
{
    using var client = DeviceClient.CreateFromConnectionString(
        Variable("DEVICE_CONNECTION_STRING"), Microsoft.Azure.Devices.Client.TransportType.Mqtt);
    var received = new TaskCompletionSource();
    await client.SetReceiveMessageHandlerAsync(async (message, _) =>
    {
        Console.WriteLine($"device received: {Encoding.UTF8.GetString(message.GetBytes())}");
        await client.CompleteAsync(message);
        received.SetResult();
    }, null);
    await client.SendEventAsync(new Microsoft.Azure.Devices.Client.Message(Encoding.UTF8.GetBytes("hello from .NET")));
    await received.Task;
}

// The same with MQTTnet.
async Task Mqtt()
{
    var hub = Variable("DEVICE_CONNECTION_STRING").Split(';').Select(part => part.Split('=', 2)).ToDictionary(part => part[0], part => part[1]);
    var (host, id) = (hub["HostName"], hub["DeviceId"]);
    var resource = Uri.EscapeDataString($"{host}/devices/{id}");
    var expiry = DateTimeOffset.UtcNow.AddHours(1).ToUnixTimeSeconds();
    var mac = HMACSHA256.HashData(Convert.FromBase64String(hub["SharedAccessKey"]), Encoding.UTF8.GetBytes($"{resource}\n{expiry}"));
    var token = $"SharedAccessSignature sr={resource}&sig={Uri.EscapeDataString(Convert.ToBase64String(mac))}&se={expiry}";
    var options = new MqttClientOptionsBuilder()
        .WithProtocolVersion(MqttProtocolVersion.V311)
        .WithTcpServer(host, 8883)
        .WithClientId(id)
        .WithCredentials($"{host}/{id}/?api-version=2021-04-12", token)
        // The hub's own certificate names no revocation list.
        .WithTlsOptions(tls => tls.WithRevocationMode(X509RevocationMode.NoCheck))
        .Build();
    using var client = new MqttClientFactory().CreateMqttClient();
    var received = new TaskCompletionSource();
    client.ApplicationMessageReceivedAsync += message =>
    {
        Console.WriteLine($"device received: {message.ApplicationMessage.ConvertPayloadToString()}");
        received.SetResult();
        return Task.CompletedTask;
    };
    await client.ConnectAsync(options);
    await client.SubscribeAsync($"devices/{id}/messages/devicebound/#", MqttQualityOfServiceLevel.AtLeastOnce);
    await client.PublishStringAsync($"devices/{id}/messages/events/", "hello from MQTTnet", MqttQualityOfServiceLevel.AtLeastOnce);
    await received.Task;
    await client.DisconnectAsync();
}

// Sends a message to the device.
async Task Service()
{
    using var client = ServiceClient.CreateFromConnectionString(Variable("IRONHUB_SERVICE_CONNECTION_STRING"));
    await client.SendAsync("dev1", new Microsoft.Azure.Devices.Message(Encoding.UTF8.GetBytes("hello device")));
}

// Prints the messages of all devices, from the oldest on.
async Task Events()
{
    await using var client = new EventHubConsumerClient(
        EventHubConsumerClient.DefaultConsumerGroupName, Variable("IRONHUB_EVENTHUB_CONNECTION_STRING"));
    await foreach (var received in client.ReadEventsAsync())
    {
        Console.WriteLine($"{received.Data.SystemProperties["iothub-connection-device-id"]} sent: {received.Data.EventBody}");
    }
}

await (args[0] switch
{
    "device" => Device(),
    "mqtt" => Mqtt(),
    "service" => Service(),
    _ => Events(),
});
