// Command install uses every broker package from outside the repository.
package main

import (
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/jetstream"
	"github.com/daybook-go/daybook/outbox/kafka"
	"github.com/daybook-go/daybook/outbox/rabbitmq"
	"github.com/daybook-go/daybook/outbox/redisstream"
	"github.com/daybook-go/daybook/outbox/sqlqueue"
)

func main() {
	report(jetstream.New("nats://127.0.0.1", jetstream.Config{}))
	report(kafka.New("kafka://127.0.0.1", kafka.Config{}))
	report(rabbitmq.New("amqp://127.0.0.1", rabbitmq.Config{}))
	report(redisstream.New("redis://127.0.0.1", redisstream.Config{}))
	report(sqlqueue.New("postgres://127.0.0.1", sqlqueue.Config{}))
}

// report publishes on a closed broker, which needs no server.
func report(b outbox.Broker, err error) {
	if err == nil {
		err = b.Close()
	}
	if err != nil {
		panic(err)
	}
	fmt.Println(b.Publish("orders", message.NewMessage("1", nil)))
}
