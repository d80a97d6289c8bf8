// Package pgserver finds or starts a PostgreSQL server for this repository's programs and tests.
//
// [Find] tries a list of [Source] values in order, and returns the first server that is available:
//
//	found, err := pgserver.Find(ctx,
//		pgserver.FromEnv("DAYBOOK_TEST_DATABASE_URL"),
//		pgserver.Temporary(pgserver.Options{}))
//	if err != nil {
//		return err // a *NoServerError lists the sources and the remedies
//	}
//	defer found.Close()
//	fmt.Println(found) // "PostgreSQL: temporary server, …; skipped DAYBOOK_TEST_DATABASE_URL: not set"
//
// Commands and examples call [ForRun], which uses the standard sources. Tests that kill and restart a server call [Start].
//
// The package starts two kinds of local server from installed binaries. Both need a Unix-like system.
//
//   - A temporary server ([Start], [Temporary]) is removed with its data by [Server.Close]. If this process dies first,
//     a detached watcher process removes it. If the watcher dies too, the next start does.
//   - The persistent server ([Persistent]) outlives the command that started it, and runs with fsync on. There is one
//     per user, which commands share through a state file under a lock. [StopPersistent] stops it and retains its data.
//
// # Invariants
//
//   - Any other running server is used only if its URL was given.
//   - Local servers listen only on a free port of 127.0.0.1, without a Unix socket, and require a random password.
//   - Passwords appear in URLs, but never in errors or printed lines.
//   - Under root, a local server runs as the user "postgres" or "nobody", in a directory that this user can enter.
package pgserver
