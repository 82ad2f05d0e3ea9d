// The program that clients.py describes, for kafka-go. It also creates and deletes a topic.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/segmentio/kafka-go"
)

var codecs = map[string]kafka.Compression{"gzip": kafka.Gzip, "snappy": kafka.Snappy, "lz4": kafka.Lz4}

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
	address, name, ctx := os.Args[1], os.Args[2], context.Background()
	dialer := &kafka.Dialer{ClientID: name}
	admin := must(dialer.Dial("tcp", address))
	check(admin.SetDeadline(time.Now().Add(time.Minute)))
	check(admin.CreateTopics(kafka.TopicConfig{Topic: name + "-more", NumPartitions: 1, ReplicationFactor: 1}))
	check(admin.DeleteTopics(name + "-more"))
	for _, codec := range strings.Split(os.Args[4], ",") {
		writer := kafka.Writer{Addr: kafka.TCP(address), Topic: name, Compression: codecs[codec], BatchSize: 3, RequiredAcks: kafka.RequireAll}
		var messages []kafka.Message
		for number := range 3 {
			messages = append(messages, kafka.Message{Value: []byte(strings.Repeat(codec+strconv.Itoa(number), 20))})
		}
		check(writer.WriteMessages(ctx, messages...))
	}
	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: []string{address}, Topic: name, GroupID: name, Dialer: dialer})
	for range must(strconv.Atoi(os.Args[3])) {
		message := must(reader.ReadMessage(ctx))
		fmt.Println(message.Offset, string(message.Value))
	}
}
