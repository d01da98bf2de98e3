package main

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"log"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/messaging/azeventhubs/v2"
	mqtt "github.com/eclipse/paho.mqtt.golang"
)

// parse splits a connection string into its parts.
func parse(connectionString string) map[string]string {
	parts := map[string]string{}
	for _, part := range strings.Split(connectionString, ";") {
		name, value, _ := strings.Cut(part, "=")
		parts[name] = value
	}
	return parts
}

// token signs a SAS token for a resource, valid for an hour.
func token(resource, policy, key string) string {
	secret, err := base64.StdEncoding.DecodeString(key)
	check(err)
	resource = url.QueryEscape(resource)
	expiry := time.Now().Add(time.Hour).Unix()
	mac := hmac.New(sha256.New, secret)
	fmt.Fprintf(mac, "%s\n%d", resource, expiry)
	signature := url.QueryEscape(base64.StdEncoding.EncodeToString(mac.Sum(nil)))
	return fmt.Sprintf("SharedAccessSignature sr=%s&sig=%s&se=%d&skn=%s", resource, signature, expiry, policy)
}

// trust is a TLS configuration that accepts the hub's certificate.
func trust() *tls.Config {
	pem, err := os.ReadFile(os.Getenv("HUB_CA"))
	check(err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(pem)
	return &tls.Config{RootCAs: roots}
}

// device sends a message, then waits for one.
func device() {
	hub := parse(os.Getenv("DEVICE_CONNECTION_STRING"))
	host, id := hub["HostName"], hub["DeviceId"]
	client := mqtt.NewClient(mqtt.NewClientOptions().
		AddBroker("ssl://" + host + ":8883").
		SetClientID(id).
		SetUsername(host + "/" + id + "/?api-version=2021-04-12").
		SetPassword(token(host+"/devices/"+id, "", hub["SharedAccessKey"])).
		SetTLSConfig(trust()))
	wait(client.Connect())
	received := make(chan string)
	wait(client.Subscribe("devices/"+id+"/messages/devicebound/#", 1, func(_ mqtt.Client, message mqtt.Message) {
		received <- string(message.Payload())
	}))
	wait(client.Publish("devices/"+id+"/messages/events/", 1, false, "hello from Go"))
	fmt.Println("device received:", <-received)
	client.Disconnect(250)
}

// service sends a message to the device.
func service() {
	hub := parse(os.Getenv("IRONHUB_SERVICE_CONNECTION_STRING"))
	address := "https://" + hub["HostName"] + "/devices/dev1/messages/deviceBound?api-version=2021-04-12"
	request, err := http.NewRequest("POST", address, strings.NewReader("hello device"))
	check(err)
	request.Header.Set("Authorization", token(hub["HostName"], hub["SharedAccessKeyName"], hub["SharedAccessKey"]))
	client := http.Client{Transport: &http.Transport{TLSClientConfig: trust()}}
	response, err := client.Do(request)
	check(err)
	fmt.Println("hub answered:", response.Status)
}

// events prints the messages of all devices, from the oldest on.
func events() {
	client, err := azeventhubs.NewConsumerClientFromConnectionString(
		os.Getenv("IRONHUB_EVENTHUB_CONNECTION_STRING"), "", azeventhubs.DefaultConsumerGroup,
		&azeventhubs.ConsumerClientOptions{TLSConfig: trust()})
	check(err)
	properties, err := client.GetEventHubProperties(context.Background(), nil)
	check(err)
	earliest := true
	for _, id := range properties.PartitionIDs {
		partition, err := client.NewPartitionClient(id, &azeventhubs.PartitionClientOptions{
			StartPosition: azeventhubs.StartPosition{Earliest: &earliest}})
		check(err)
		go func() {
			for {
				received, err := partition.ReceiveEvents(context.Background(), 1, nil)
				check(err)
				for _, event := range received {
					fmt.Println(event.SystemProperties["iothub-connection-device-id"], "sent:", string(event.Body))
				}
			}
		}()
	}
	select {}
}

func wait(token mqtt.Token) {
	token.Wait()
	check(token.Error())
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	map[string]func(){"device": device, "service": service, "events": events}[os.Args[1]]()
}
