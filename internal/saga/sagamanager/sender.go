package sagamanager

import (
	"reflect"

	"github.com/daybook-go/daybook/internal/saga/runtime"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/worker/consumer"
)

// Source supplies the events that sagas read. It is the store's log, or a subscription to a topic.
type Source = consumer.Source

// Sender also tells a manager at start-up what the commands of its definitions declare. It may be a
// [flow.CommandChecker] too.
type Sender interface {
	runtime.Sender
	// Undeclared returns the wire names of the types that have a handler of their own and lack bus.CallsOut.
	Undeclared() map[reflect.Type]string
	// ResultOf returns the type of the result that a command declares, or nil.
	ResultOf(payload reflect.Type) reflect.Type
}

// ReplyTopic returns the outbox topic on which the results of a saga's commands are published.
func ReplyTopic(saga string) string { return store.RepliesConsumer(saga) }
