// Package schedule declares cron jobs, which run across any number of processes, coordinated through PostgreSQL.
//
// Register jobs before the App starts. Every process with the Sagas role runs them.
//
//	app := daybook.New(pool, daybook.Config{})
//	app.Schedule(schedule.Job{
//		Name: "nightly-report", Cron: "30 2 * * *", Zone: "Europe/Berlin", Missed: schedule.Once,
//		Run: func(ctx context.Context, f schedule.Firing) error {
//			return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
//				if err := writeReport(ctx, tx, f.Slot); err != nil {
//					return err
//				}
//				return f.Finish(ctx, tx) // commits with the report
//			})
//		},
//	})
//	err := app.Run(ctx)
//
// A [Job] has a cron expression and a time zone. Each scheduled time is a slot. The execution of a slot is a
// [Firing], which consists of one or more attempts. A job with tenants has a separate schedule for each tenant.
//
// # Guarantees
//
//   - Each slot has one firing per job and tenant, despite crashes and competing processes. The database's clock
//     decides when a slot is due.
//   - No slot is lost. Each ends as done, failed, missed or replaced.
//   - A job runs at least once for each slot that is not missed or replaced. Writes in the transaction of
//     [Firing.Finish] or [Firing.SaveTx] take effect exactly once.
//   - If a process crashes or freezes for Config.Lease, another takes over its firings with their saved progress. The
//     first process can then neither save nor finish them.
//   - Failed attempts are retried with backoff. An outage of the store's database uses no attempts.
//   - A job that fails, hangs or panics does not delay other jobs.
//   - A process runs only the jobs that it defines. During a rolling deployment, new jobs still run on time.
//
// # Further reading
//
// [Job] describes cron syntax and daylight saving time. [Missed] and [Overlap] choose how to handle overdue slots and
// long firings. [List], [History] and [Summarize] report on schedules. The guide is docs/guides/schedules.md.
package schedule
