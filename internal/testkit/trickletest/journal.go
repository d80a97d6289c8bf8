package trickletest

import (
	"bytes"
	"encoding/json"
	"errors"
	"os"

	"github.com/ThreeDotsLabs/watermill/message"
)

// journal is a file of the published messages, in the order of their arrival from all processes. It outlives a kill.
type journal string

// Publish implements [message.Publisher].
func (j journal) Publish(_ string, messages ...*message.Message) error {
	line, err := json.Marshal(messages)
	if err != nil {
		return err
	}
	f, err := os.OpenFile(string(j), os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	_, err = f.Write(append([]byte("\n"), line...))
	return errors.Join(err, f.Close())
}

// Close implements [message.Publisher].
func (journal) Close() error { return nil }

// follow records what a broker delivers until messages is closed.
func (j journal) follow(topic string, messages <-chan *message.Message) error {
	for msg := range messages {
		if err := j.Publish(topic, msg); err != nil {
			return err
		}
		msg.Ack()
	}
	return nil
}

// read leaves out incomplete lines, whose Publish has not returned.
func (j journal) read() (all []*message.Message, _ error) {
	text, err := os.ReadFile(string(j))
	for line := range bytes.Lines(text) {
		var messages []*message.Message
		if json.Unmarshal(line, &messages) == nil {
			all = append(all, messages...)
		}
	}
	return all, err
}
