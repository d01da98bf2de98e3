// A device with Azure's SDK for Embedded C and Eclipse Paho, which registers and then sends a message.
// Usage: register_embedded ssl|wss HOST SCOPE CA_FILE ID KEY, or with CERTIFICATE_FILE PRIVATE_KEY_FILE in place of KEY.

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include <MQTTClient.h>
#include <azure/az_core.h>
#include <azure/az_iot.h>
#include <openssl/hmac.h>

#define REQUIRE(condition) ((condition) ? (void)0 : (printf("failed: %s\n", #condition), exit(1)))
#define CHECK(call) REQUIRE(az_result_succeeded(call))
#define TEXT(text) az_span_create_from_str(text)
#define OUT(buffer) buffer, sizeof buffer, NULL

static char **arguments;
static bool has_key;

// Replaces the text in `buffer` with its signature in base64.
static az_span sign(az_span text, az_span buffer) {
    uint8_t key[64], hash[32];
    int32_t length;
    CHECK(az_base64_decode(AZ_SPAN_FROM_BUFFER(key), TEXT(arguments[6]), &length));
    HMAC(EVP_sha256(), key, length, az_span_ptr(text), az_span_size(text), hash, NULL);
    CHECK(az_base64_encode(buffer, AZ_SPAN_FROM_BUFFER(hash), &length));
    return az_span_slice(buffer, 0, length);
}

static MQTTClient open_mqtt(az_span host, const char *id, const char *user, const char *password) {
    char url[512];
    const char *end = strcmp(arguments[1], "wss") == 0 ? "443/$iothub/websocket" : "8883";
    snprintf(url, sizeof url, "%s://%.*s:%s", arguments[1], az_span_size(host), az_span_ptr(host), end);
    MQTTClient client;
    REQUIRE(MQTTClient_create(&client, url, id, MQTTCLIENT_PERSISTENCE_NONE, NULL) == 0);
    MQTTClient_SSLOptions tls = MQTTClient_SSLOptions_initializer;
    tls.trustStore = arguments[4];
    tls.keyStore = has_key ? NULL : arguments[6];
    tls.privateKey = has_key ? NULL : arguments[7];
    MQTTClient_connectOptions options = MQTTClient_connectOptions_initializer;
    options.username = user;
    options.password = has_key ? password : NULL;
    options.ssl = &tls;
    REQUIRE(MQTTClient_connect(client, &options) == 0);
    return client;
}

int main(int count, char **values) {
    arguments = values;
    has_key = count == 7;
    uint64_t expiry = time(NULL) + 3600;
    char id[256], user[512], password[512], topic[256];
    uint8_t bytes[512];
    az_span buffer = AZ_SPAN_FROM_BUFFER(bytes), text;

    az_iot_provisioning_client provisioning;
    CHECK(az_iot_provisioning_client_init(&provisioning, TEXT(arguments[2]), TEXT(arguments[3]), TEXT(arguments[5]), NULL));
    CHECK(az_iot_provisioning_client_get_client_id(&provisioning, OUT(id)));
    CHECK(az_iot_provisioning_client_get_user_name(&provisioning, OUT(user)));
    if (has_key) {
        CHECK(az_iot_provisioning_client_sas_get_signature(&provisioning, expiry, buffer, &text));
        CHECK(az_iot_provisioning_client_sas_get_password(&provisioning, sign(text, buffer), expiry, AZ_SPAN_EMPTY, OUT(password)));
    }
    MQTTClient client = open_mqtt(TEXT(arguments[2]), id, user, password);
    REQUIRE(MQTTClient_subscribe(client, AZ_IOT_PROVISIONING_CLIENT_REGISTER_SUBSCRIBE_TOPIC, 1) == 0);
    CHECK(az_iot_provisioning_client_register_get_publish_topic(&provisioning, OUT(topic)));
    REQUIRE(MQTTClient_publish(client, topic, 0, NULL, 1, 0, NULL) == 0);
    char *response_topic;
    int length;
    MQTTClient_message *message;
    REQUIRE(MQTTClient_receive(client, &response_topic, &length, &message, 60000) == 0 && message);
    az_iot_provisioning_client_register_response response;
    az_span body = az_span_create(message->payload, message->payloadlen);
    CHECK(az_iot_provisioning_client_parse_received_topic_and_payload(&provisioning, TEXT(response_topic), body, &response));
    MQTTClient_disconnect(client, 0);
    az_iot_provisioning_client_registration_state state = response.registration_state;
    if (response.operation_status != AZ_IOT_PROVISIONING_STATUS_ASSIGNED) {
        printf("failed to register: %u\n", state.extended_error_code);
        return 1;
    }

    az_iot_hub_client device;
    CHECK(az_iot_hub_client_init(&device, state.assigned_hub_hostname, state.device_id, NULL));
    CHECK(az_iot_hub_client_get_client_id(&device, OUT(id)));
    CHECK(az_iot_hub_client_get_user_name(&device, OUT(user)));
    if (has_key) {
        CHECK(az_iot_hub_client_sas_get_signature(&device, expiry, buffer, &text));
        CHECK(az_iot_hub_client_sas_get_password(&device, expiry, sign(text, buffer), AZ_SPAN_EMPTY, OUT(password)));
    }
    client = open_mqtt(state.assigned_hub_hostname, id, user, password);
    CHECK(az_iot_hub_client_telemetry_get_publish_topic(&device, NULL, OUT(topic)));
    MQTTClient_deliveryToken token;
    REQUIRE(MQTTClient_publish(client, topic, strlen("registered"), "registered", 1, 0, &token) == 0);
    REQUIRE(MQTTClient_waitForCompletion(client, token, 60000) == 0);
    return MQTTClient_disconnect(client, 0);
}
