package trickletest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/rpc"
	"net/rpc/jsonrpc"
	"os"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/projection"
)

const nodeVariable = "DAYBOOK_TRICKLE_NODE"

type nodeConfig struct {
	URL, Topic string
	Journal    journal
	Lease      time.Duration
	Loss       Loss
}

type pipes struct {
	io.Reader
	io.WriteCloser
}

// RunChild serves as a node and exits if a [Run] has started this process. Otherwise it returns. Call it first in TestMain.
func RunChild() {
	text := os.Getenv(nodeVariable)
	if text == "" {
		return
	}
	var c nodeConfig
	err := json.Unmarshal([]byte(text), &c)
	if err == nil {
		err = c.serve(context.Background(), pipes{os.Stdin, os.Stdout}, c.Journal, os.Stderr)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(3)
	}
	os.Exit(0)
}

// serve runs an App, and answers the calls on conn until they end.
func (c nodeConfig) serve(ctx context.Context, conn io.ReadWriteCloser, broker message.Publisher, log io.Writer) error {
	defer conn.Close()
	cfg, err := pgxpool.ParseConfig(c.URL)
	if err != nil {
		return err
	}
	cfg.MaxConns = 4
	n := &node{ctx: ctx, topic: c.Topic}
	loseNotifications(&cfg.ConnConfig.Config, func() bool {
		lose := rand.N[Loss](100) < c.Loss
		if lose {
			n.missed.Add(1)
		}
		return lose
	})
	if _, err := postgres.AdaptToPooler(ctx, cfg); err != nil {
		return err
	}
	if n.pool, err = pgxpool.NewWithConfig(ctx, cfg); err != nil {
		return err
	}
	defer n.pool.Close()
	logger := slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelWarn}))
	n.app = daybook.New(n.pool, daybook.Config{Lease: c.Lease, MaxConns: 8, Logger: logger})
	defer n.app.Close()
	register(n.app)
	n.app.Publish(c.Topic, broker)
	server := rpc.NewServer()
	if err := errors.Join(server.RegisterName("node", n), n.app.Migrate(ctx)); err != nil {
		return err
	}
	return n.app.Run(ctx, func(context.Context) error {
		server.ServeCodec(jsonrpc.NewServerCodec(conn))
		return nil
	})
}

// node has the methods that a [Run] calls.
type node struct {
	ctx    context.Context
	app    *daybook.App
	pool   *pgxpool.Pool
	topic  string
	missed atomic.Int64
}

type writeKind int

const (
	posting writeKind = iota
	ordering
	committing
	rollingBack
)

// These are aliases, because package rpc refuses unexported types.
type (
	write = struct {
		Kind    writeKind
		Account string
		Post    post
		OpenFor time.Duration // of a caller's transaction
	}
	receipt = struct {
		Account string
		Version int
		Token   eventstore.Token
	}
)

// Write sends one command.
func (n *node) Write(w write, r *receipt) (err error) {
	ctx := eventstore.WithMetadata(n.ctx, eventstore.Metadata{Actor: w.Post.Note, Headers: map[string]string{"account": w.Account}})
	var reply bus.Reply
	switch w.Kind {
	case posting:
		reply, err = n.app.Send(ctx, w.Account, w.Post)
	case ordering:
		reply, err = n.app.Send(ctx, w.Account, order{w.Post.Note})
	default:
		reply, err = n.writeInTx(ctx, w)
	}
	*r = receipt{w.Account, int(reply.Version), reply.Token}
	return err
}

// writeInTx holds back the safe head while later commands commit.
func (n *node) writeInTx(ctx context.Context, w write) (reply bus.Reply, err error) {
	tx, err := n.pool.BeginTx(ctx, pgx.TxOptions{IsoLevel: pgx.ReadCommitted})
	if err != nil {
		return reply, err
	}
	defer tx.Rollback(ctx)
	app := n.app.WithTx(tx)
	if reply, err = app.Send(ctx, w.Account, w.Post); err != nil {
		return reply, err
	}
	if err := app.Publish(ctx, outbox.Message{Topic: n.topic, Key: "notes", Type: "noted", Data: []byte(w.Post.Note)}); err != nil {
		return reply, err
	}
	time.Sleep(w.OpenFor)
	if w.Kind == rollingBack {
		return reply, tx.Rollback(ctx)
	}
	return reply, tx.Commit(ctx)
}

// Read reads both views with the token of r, and returns the version that it has seen.
func (n *node) Read(r receipt, version *int) error {
	atToken := []projection.ReadOption{projection.AtLeast(r.Token), projection.Within(livetest.Timeout)}
	for _, view := range []projection.View[string, row]{busy, quiet} {
		got, err := view.Get(n.ctx, n.pool, r.Account, atToken...)
		if err != nil && !errors.Is(err, projection.ErrNotFound) {
			return err
		}
		if view.Name == busy.Name {
			*version = got.Length
		}
	}
	return nil
}

// Missed returns the number of lost notifications.
func (n *node) Missed(_ struct{}, count *int64) error {
	*count = n.missed.Load()
	return nil
}
