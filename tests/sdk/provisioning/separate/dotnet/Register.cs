// A device with Azure's .NET SDK, which registers and then sends a message.
// Usage: Register TRANSPORT HOST SCOPE ID KEY, or with CERTIFICATE_FILE PRIVATE_KEY_FILE in place of KEY.

using System;
using System.Linq;
using System.Net.Security;
using System.Security.Cryptography.X509Certificates;
using Microsoft.Azure.Devices.Client;
using Microsoft.Azure.Devices.Provisioning.Client;
using Microsoft.Azure.Devices.Provisioning.Client.Transport;
using Microsoft.Azure.Devices.Shared;

(ProvisioningTransportHandler handler, TransportType transport) = args[0] switch
{
    "mqtt" => (new ProvisioningTransportHandlerMqtt(TransportFallbackType.TcpOnly), TransportType.Mqtt_Tcp_Only),
    "mqtt-ws" => (new ProvisioningTransportHandlerMqtt(TransportFallbackType.WebSocketOnly), TransportType.Mqtt_WebSocket_Only),
    "amqp" => (new ProvisioningTransportHandlerAmqp(TransportFallbackType.TcpOnly), TransportType.Amqp_Tcp_Only),
    "amqp-ws" => (new ProvisioningTransportHandlerAmqp(TransportFallbackType.WebSocketOnly), TransportType.Amqp_WebSocket_Only),
    _ => ((ProvisioningTransportHandler)new ProvisioningTransportHandlerHttp(), TransportType.Http1),
};

// With a certificate over MQTT, the SDK always checks revocation, and the hub's own authority has no revocation list.
if (args[0] == "mqtt" && args.Length > 5)
{
    const X509ChainStatusFlags unknown = X509ChainStatusFlags.RevocationStatusUnknown | X509ChainStatusFlags.OfflineRevocation;
    handler.RemoteCertificateValidationCallback = (_, _, chain, errors) =>
        (errors & ~SslPolicyErrors.RemoteCertificateChainErrors) == 0 && chain.ChainStatus.All(it => (it.Status & ~unknown) == 0);
}

X509Certificate2 certificate = null;
SecurityProvider security;
if (args.Length == 5)
{
    security = new SecurityProviderSymmetricKey(args[3], args[4], null);
}
else
{
    certificate = X509Certificate2.CreateFromPemFile(args[4], args[5]);
    var issuers = new X509Certificate2Collection();
    issuers.ImportFromPemFile(args[4]);
    issuers.RemoveAt(0);
    security = new SecurityProviderX509Certificate(certificate, issuers);
}

DeviceRegistrationResult result;
try
{
    result = await ProvisioningDeviceClient.Create(args[1], args[2], security, handler).RegisterAsync();
}
catch (ProvisioningTransportException error)
{
    Console.WriteLine($"failed to register: {error}");
    return 1;
}

IAuthenticationMethod authentication = certificate == null
    ? new DeviceAuthenticationWithRegistrySymmetricKey(result.DeviceId, args[4])
    : new DeviceAuthenticationWithX509Certificate(result.DeviceId, certificate);
using var client = DeviceClient.Create(result.AssignedHub, authentication, transport);
await client.SendEventAsync(new Message("registered"u8.ToArray()));
await client.CloseAsync();
return 0;
