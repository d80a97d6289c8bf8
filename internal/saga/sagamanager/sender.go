package sagamanager

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/worker/consumer"
)

// Source supplies the events that sagas read. It is usually a *postgres.Log or an *outbox.Subscription. It is an
// interface with these methods:
//
//	// ReadPage returns up to limit events after a position that match f, and the position up to which it has read.
//	ReadPage(ctx context.Context, after eventstore.Position, f eventstore.Filter, limit int) (eventstore.Page, error)
//	// Wait returns when the log may have events after a position, or when ctx is done.
//	Wait(ctx context.Context, after eventstore.Position) error
//
// If ReadPage fails with [eventstore.ErrHistory], the saga stops. Other errors are retried.
type Source = consumer.Source

// Sender sends the commands of sagas and reports their results. commands.ForSagas returns a Sender that writes them to
// the store's outbox, for the dispatcher. A Sender must be safe for concurrent use.
//
// A Sender may also have a method Knows(payload reflect.Type) error, which returns nil for the types that Prepare
// accepts. [New] then calls it for every command type that the definitions declare.
type Sender interface {
	// Prepare encodes a command for storage. An error counts as a failure of the definition, such as a payload that has
	// no handler or cannot be encoded.
	Prepare(ctx context.Context, to string, payload any) (PreparedCommand, error)
	// Schema returns the PostgreSQL schema of the store, which holds both the commands and the saga tables.
	Schema() string
	// Enqueue adds the commands of one saga to tx, in one round trip. They are sent if and only if the caller commits
	// tx. meta[i] is the metadata of commands[i]. The results are published on the saga's [ReplyTopic]. A command may
	// be enqueued more than once; the receiver deduplicates it by ID.
	Enqueue(ctx context.Context, tx pgx.Tx, saga string, meta []eventstore.Metadata, commands []PreparedCommand) error
	// Replies returns the source of a saga's command results, and a function that decodes its messages. A message that
	// the function cannot decode becomes a dead letter.
	Replies(saga string) (Source, func(eventstore.RecordedEvent) (CommandReply, error), error)
}

// PreparedCommand is a command in its stored form. Sender.Prepare sets Type, Target, ContentType and Data. The saga adds
// ID, Step, Direction ("do", "undo" or "end"), Intent, Undoes (the ID that an undo reverses), Again (sent before)
// and Retry (the attempts that the step has left).
type PreparedCommand = flow.Command

// CommandReply is the result of a command, with the fields Command (its ID), State (a [saga.ReplyState]), Code, Reason and At.
// Attempts counts the attempts of a failed command, and Failures the failed attempts of any command.
// Result and ContentType hold the result of a [saga.Call], or the result that the command declares.
type CommandReply = flow.Reply

// ReplyTopic returns the outbox topic on which the results of a saga's commands are published.
func ReplyTopic(saga string) string { return store.RepliesConsumer(saga) }
