package main

import (
	"context"
	"log"

	"github.com/IBM/sarama"
)

func runSarama(ctx context.Context) {
	sarama.Logger = log.Default()
	config := sarama.NewConfig()
	config.Net.TLS.Enable = true
	config.Net.SASL.Enable = true
	config.Net.SASL.User = user
	config.Net.SASL.Password = password
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.Group.Session.Timeout = sessionTimeout
	consumer := must(sarama.NewConsumerGroup([]string{server}, group, config))
	defer consumer.Close()
	// Consume returns at the end of each generation, and if a connection breaks during a join.
	for ctx.Err() == nil {
		if err := consumer.Consume(ctx, []string{topic}, handler{}); err != nil {
			log.Println("Consume:", err)
		}
	}
}

type handler struct{}

func (handler) Setup(session sarama.ConsumerGroupSession) error {
	for _, partition := range session.Claims()[topic] {
		report("assigned", partition)
		report("owns", partition, session.GenerationID())
	}
	return nil
}

func (handler) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		report("read", message.Partition, message.Offset, string(message.Value))
		session.MarkMessage(message, "")
	}
	return nil
}

func (handler) Cleanup(sarama.ConsumerGroupSession) error { return nil }
