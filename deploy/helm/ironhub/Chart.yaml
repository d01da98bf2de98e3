apiVersion: v2
name: ironhub
description: An IoT hub that speaks the protocols of Azure IoT Hub
type: application
version: 0.3.0-dev
appVersion: "0.3.0-dev"
kubeVersion: ">=1.32.0-0"
home: https://github.com/ironhub/ironhub
sources:
  - https://github.com/ironhub/ironhub
keywords: [iot, mqtt, amqp, azure-iot-hub, broker]
