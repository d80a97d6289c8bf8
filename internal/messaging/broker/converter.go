package broker

import "github.com/ThreeDotsLabs/watermill/message"

// Converter is a publisher that converts each message. It keeps calls whole, and returns their errors.
type Converter struct {
	message.Publisher
	Format
}

// Format converts messages. It is an interface, so that an App can compare publishers.
type Format interface {
	Convert(*message.Message) (*message.Message, error)
}

// Publish publishes nothing if a message cannot be converted.
func (c Converter) Publish(topic string, messages ...*message.Message) error {
	converted := make([]*message.Message, len(messages))
	for i, msg := range messages {
		var err error
		if converted[i], err = c.Convert(msg); err != nil {
			return err
		}
	}
	return c.Publisher.Publish(topic, converted...)
}
