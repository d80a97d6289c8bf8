// Courses enforces three rules that span streams: a course has a capacity, a student takes at most ten courses, and an
// e-mail address belongs to one student.
//
//	DAYBOOK_DATABASE_URL=$(go run ./cmd/dev url) go run ./examples/courses
//
// Each run creates its own schema and keyset, and removes them at the end.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
)

func main() {
	if err := start(); err != nil {
		fmt.Fprintln(os.Stderr, "courses:", err)
		os.Exit(1)
	}
}

func start() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	slog.SetLogLoggerLevel(slog.LevelWarn)
	url := os.Getenv("DAYBOOK_DATABASE_URL")
	if url == "" {
		return errors.New("set DAYBOOK_DATABASE_URL to a PostgreSQL URL; in a clone of Daybook: export DAYBOOK_DATABASE_URL=$(go run ./cmd/dev url)")
	}
	pool, err := pgxpool.New(ctx, url)
	if err != nil {
		return err
	}
	defer pool.Close()
	return run(ctx, pool, os.Stdout)
}

func run(ctx context.Context, pool *pgxpool.Pool, out io.Writer) (err error) {
	schema := fmt.Sprintf("courses_%x", rand.Uint64())
	keyset := filepath.Join(os.TempDir(), schema+".json") // in production, a secret with a backup
	if err := privacy.AddLocalKey(keyset); err != nil {
		return err
	}
	defer func() {
		_, dropErr := pool.Exec(context.WithoutCancel(ctx), "DROP SCHEMA IF EXISTS "+schema+" CASCADE")
		err = errors.Join(err, dropErr, os.Remove(keyset))
	}()
	app := daybook.New(pool, daybook.Config{Schema: schema, Privacy: privacy.Config{KMS: privacy.LocalKeyset(keyset)}})
	defer app.Close()
	school := School{daybook.Aggregate(app, StudentType), daybook.Aggregate(app, CourseType), daybook.Aggregate(app, SubscriptionType)}
	daybook.Transaction(app, "student.register", school.Register)
	daybook.Transaction(app, "course.offer", school.Offer)
	// region register
	daybook.Transaction(app, "student.subscribe", school.Subscribe,
		aggregate.Refuses("course_full", ErrFull), aggregate.Refuses("too_many_courses", ErrTooMany))
	// endregion
	if err := app.Migrate(ctx); err != nil {
		return err
	}

	// race sends n commands at once, and prints how many were accepted. Any other error than refusal is a failure.
	race := func(title string, n int, refusal error, command func(i int) any) error {
		results := make(chan error, n)
		for i := range n {
			go func() { _, err := app.Send(ctx, "", command(i)); results <- err }()
		}
		accepted, reason := 0, ""
		for range n {
			if err := <-results; err == nil {
				accepted++
			} else if reason = "; " + err.Error(); !errors.Is(err, refusal) {
				return err
			}
		}
		_, err := fmt.Fprintf(out, "%s: %d of %d accepted%s\n", title, accepted, n, reason)
		return err
	}
	id := strconv.Itoa
	return errors.Join(
		race("students with one address", 5, eventstore.ErrTaken, func(i int) any { return Register{id(i), "ada@example.com"} }),
		race("courses with three seats", 16, nil, func(i int) any { return Offer{id(i), 3} }),
		race("students for one course", 20, ErrFull, func(i int) any { return Subscribe{Course: "15", Student: id(i)} }),
		race("courses for one student", 15, ErrTooMany, func(i int) any { return Subscribe{Course: id(i), Student: "ada"} }))
}
