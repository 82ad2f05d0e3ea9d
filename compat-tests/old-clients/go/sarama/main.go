// The program that clients.py describes, for sarama. The first argument is its setting Version, or "default".
package main

import (
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"

	"github.com/Shopify/sarama"
)

var codecs = map[string]sarama.CompressionCodec{
	"none": sarama.CompressionNone, "gzip": sarama.CompressionGZIP, "snappy": sarama.CompressionSnappy, "lz4": sarama.CompressionLZ4,
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func main() {
	version, brokers, name := os.Args[1], os.Args[2:3], os.Args[3]
	config := sarama.NewConfig()
	config.ClientID = name
	config.Producer.Return.Successes = true
	if version != "default" {
		config.Version = must(sarama.ParseKafkaVersion(version))
	}
	for _, codec := range strings.Split(os.Args[5], ",") {
		own := *config
		own.Producer.Compression = codecs[codec]
		var messages []*sarama.ProducerMessage
		for number := range 3 {
			value := strings.Repeat(codec+strconv.Itoa(number), 20)
			messages = append(messages, &sarama.ProducerMessage{Topic: name, Value: sarama.StringEncoder(value)})
		}
		check(must(sarama.NewSyncProducer(brokers, &own)).SendMessages(messages))
	}
	client := must(sarama.NewClient(brokers, config))
	offsets := must(sarama.NewOffsetManagerFromClient(name, client))
	position := must(offsets.ManagePartition(name, 0))
	partition := must(must(sarama.NewConsumerFromClient(client)).ConsumePartition(name, 0, sarama.OffsetOldest))
	for range must(strconv.Atoi(os.Args[4])) {
		message := <-partition.Messages()
		fmt.Println(message.Offset, string(message.Value))
		position.MarkOffset(message.Offset+1, "")
	}
	check(offsets.Close())
}
