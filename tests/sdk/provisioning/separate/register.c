// A device with Azure's C SDK, which registers and then sends a message.
// Usage: register TRANSPORT HOST SCOPE CA_PEM ID KEY, or with CERTIFICATE_PEM PRIVATE_KEY_PEM in place of KEY.

#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "azure_c_shared_utility/shared_util_options.h"
#include "azure_c_shared_utility/threadapi.h"
#include "azure_prov_client/prov_device_ll_client.h"
#include "azure_prov_client/prov_security_factory.h"
#include "azure_prov_client/prov_transport_amqp_client.h"
#include "azure_prov_client/prov_transport_amqp_ws_client.h"
#include "azure_prov_client/prov_transport_http_client.h"
#include "azure_prov_client/prov_transport_mqtt_client.h"
#include "azure_prov_client/prov_transport_mqtt_ws_client.h"
#include "iothub.h"
#include "iothub_device_client_ll.h"
#include "iothubtransportamqp.h"
#include "iothubtransportamqp_websockets.h"
#include "iothubtransporthttp.h"
#include "iothubtransportmqtt.h"
#include "iothubtransportmqtt_websockets.h"

#if __has_include("c_logging/logger.h")
#include "c_logging/logger.h"
#endif

static const struct transport {
    const char *name;
    PROV_DEVICE_TRANSPORT_PROVIDER_FUNCTION provisioning;
    IOTHUB_CLIENT_TRANSPORT_PROVIDER hub;
} TRANSPORTS[] = {
    {"mqtt", Prov_Device_MQTT_Protocol, MQTT_Protocol},
    {"mqtt-ws", Prov_Device_MQTT_WS_Protocol, MQTT_WebSocket_Protocol},
    {"amqp", Prov_Device_AMQP_Protocol, AMQP_Protocol},
    {"amqp-ws", Prov_Device_AMQP_WS_Protocol, AMQP_Protocol_over_WebSocketsTls},
    {"https", Prov_Device_HTTP_Protocol, HTTP_Protocol},
};

static char *assigned_hub, *device_id;
static bool is_sent;

static void require(bool condition, const char *step) {
    if (!condition) {
        printf("failed to %s\n", step);
        exit(1);
    }
}

static void on_registered(PROV_DEVICE_RESULT result, const char *hub, const char *device, void *context) {
    require(result == PROV_DEVICE_RESULT_OK, "register");
    assigned_hub = strdup(hub);
    device_id = strdup(device);
}

static void on_sent(IOTHUB_CLIENT_CONFIRMATION_RESULT result, void *context) {
    require(result == IOTHUB_CLIENT_CONFIRMATION_OK, "send");
    is_sent = true;
}

int main(int count, char **arguments) {
    const struct transport *transport = TRANSPORTS;
    while (strcmp(transport->name, arguments[1]) != 0) transport++;
    const char *host = arguments[2], *scope = arguments[3], *ca = arguments[4], *id = arguments[5];
    bool has_key = count == 7;

#if __has_include("c_logging/logger.h")
    // Newer versions of the SDK abort at their first error unless the logger is initialized.
    logger_init();
#endif
    require(IoTHub_Init() == 0, "start");
    prov_dev_security_init(has_key ? SECURE_DEVICE_TYPE_SYMMETRIC_KEY : SECURE_DEVICE_TYPE_X509);
    if (has_key) prov_dev_set_symmetric_key_info(id, arguments[6]);
    PROV_DEVICE_LL_HANDLE provisioning = Prov_Device_LL_Create(host, scope, transport->provisioning);
    require(provisioning != NULL, "create the provisioning client");
    Prov_Device_LL_SetOption(provisioning, OPTION_TRUSTED_CERT, ca);
    if (!has_key) {
        Prov_Device_LL_SetOption(provisioning, PROV_REGISTRATION_ID, id);
        Prov_Device_LL_SetOption(provisioning, OPTION_X509_CERT, arguments[6]);
        Prov_Device_LL_SetOption(provisioning, OPTION_X509_PRIVATE_KEY, arguments[7]);
    }
    require(Prov_Device_LL_Register_Device(provisioning, on_registered, NULL, NULL, NULL) == PROV_DEVICE_RESULT_OK, "begin");
    for (; !device_id; ThreadAPI_Sleep(2)) Prov_Device_LL_DoWork(provisioning);
    Prov_Device_LL_Destroy(provisioning);

    char connection_string[1024];
    snprintf(connection_string, sizeof connection_string, "HostName=%s;DeviceId=%s;%s%s", assigned_hub, device_id,
             has_key ? "SharedAccessKey=" : "x509=true", has_key ? arguments[6] : "");
    IOTHUB_DEVICE_CLIENT_LL_HANDLE device = IoTHubDeviceClient_LL_CreateFromConnectionString(connection_string, transport->hub);
    require(device != NULL, "create the device client");
    IoTHubDeviceClient_LL_SetOption(device, OPTION_TRUSTED_CERT, ca);
    if (!has_key) {
        IoTHubDeviceClient_LL_SetOption(device, OPTION_X509_CERT, arguments[6]);
        IoTHubDeviceClient_LL_SetOption(device, OPTION_X509_PRIVATE_KEY, arguments[7]);
    }
    IoTHubDeviceClient_LL_SendEventAsync(device, IoTHubMessage_CreateFromString("registered"), on_sent, NULL);
    for (; !is_sent; ThreadAPI_Sleep(2)) IoTHubDeviceClient_LL_DoWork(device);
    IoTHubDeviceClient_LL_Destroy(device);
    return 0;
}
