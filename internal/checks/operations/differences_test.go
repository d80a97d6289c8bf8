package operations

// differences lists, by operation, each intended difference from the twin and each refusal. A fault does not belong here.
//
// The first row that matches a fact decides. A row applies to the tenant that the operation was run on, unless its scope
// is everyTenant.
var differences = map[string][]difference{
	"rebuild": {
		{target, "operating/rebuild/refusal of contacts", is("an inline handler projection cannot replay the log"), "its handlers run only inside appends"},
		{everyTenant, "operating/rebuild/discard again", is("needed"), "an operator's rebuild tries every event again, which takes back a discard"},
	},

	"new version": {},

	"edit": {},

	"backfill": {},

	"forget": {
		{target, "*/erasures/record of ann", is("[support ticket 6 complete: true]"), "the erasure is recorded"},
		{target, "*/* commands/error of *", is("[erased]"), "an error text can quote the person, so all of it is redacted"},
		{target, "*/dropped events/stray answer", is("[erased]"), "a text in the history of a saga can quote the person, so all of it is redacted"},
		{target, "continued/people/claim the address of ann", is("1"), "an erased unique value is free again"},
		{target, "continued/people/member with the address of ann", is("heir"), "an erased unique value is free again"},
		{target, "*/people/member with the address of ann", is("ErrNotFound"), "the key of the row is erased"},
		{target, "continued/*/deposit to {ann,blocked}", is("ErrForgotten"), "a forgotten person gets no new personal values"},
		{target, "continued/effects/* {ann,blocked}{, later}", is(absent), "a refused deposit has no effect"},
		{target, "continued/*/{load,*view of} ann", is("{Owner:ann Email:[erased] Note:ann first Cents:1}"), "a refused deposit changes no state"},
		{target, "continued/past states/ann at ticket 4", is("{Owner:ann Email:[erased] Note:ann first Cents:1}"), "a refused deposit changes no state"},
		{target, "*/search/* for ANN@exam", is("[]"), "the words of an erased value find nothing"},
		{target, "continued/history files/lines of ann", is("ann first"), "a refused deposit adds no line"},
		{target, "continued/views/event table of ann", is("ann first"), "a refused deposit adds no row"},
		{target, "continued/views/receipts of ann", is("ann first to [erased]"), "a refused deposit adds no row"},
		{target, "continued/letters/statement of blocked", is("bad blocked to [erased], blocked behind to [erased]"), "a refused deposit adds no row"},
		{target, "{waiting,finished,continued}/*", replacing("ann@example.com", "[erased]"), "states, rows, sagas and commands go on with the erased value"},
	},

	"delete stream": {
		{target, "*/erasures/record of stream doomed", is("[support ticket 7 complete: true]"), "the deletion is recorded"},
		{target, "*/streams/{load,deposit to} doomed", is("ErrStreamDeleted"), "the ID is never used again"},
		{target, "*/views/*view of doomed", is("ErrNotFound"), "views are rebuilt without the events"},
		{target, "*/views/{receipts,event table} of doomed", is(absent), "handler projections are rebuilt without the events"},
		{target, "*/search/* for doom", is("[]"), "views are rebuilt without the events"},
		{target, "*/past states/doomed at *", is(absent), "a handler that has loaded the stream is rebuilt, and gets ErrStreamDeleted"},
		{target, "*/history files/lines of doomed", is(absent), "the next run writes the file again without the events"},
		{target, "continued/effects/* doomed{, later}", is(absent), "a refused deposit has no effect"},
	},

	"delete tenant": {
		{target, "*/erasures/record of the tenant", is("[operator ticket 8 complete: true]"), "one record of the deletion stays"},
		{target, "{waiting,finished,continued}/{effects,erasures,schedules,past states,history files}/*", is(absent), "nothing of the tenant remains or runs"},
		{target, "*/{parked letters,statement of *,receipts of *,event table of *,contact of *,period of *,partition key of *,version of *,error of *,hour *,requested pauses,stray answer}", is(absent), "its rows are gone"},
		{target, "*/views/global view of *", is("ErrNotFound"), "a global view is rebuilt without its events"},
		{target, "*/{sagas,held timers,refused steps,split orders}/instance *", is("ErrNoInstance"), "its sagas are removed, and not compensated"},
		{target, "finished/*/* accepted", is("false"), "an operator finds no work of it"},
		{target, "*/dropped events/*held start*", is(absent), "its held events are removed"},
		{target, "{waiting,finished,continued}/{streams,people,idempotency,views,search,tags,windows,messaging,letters,sagas,split orders,retried writes,dropped events,commits,* commands}/*", is("ErrUnknownTenant"),
			"its name is never used again"},
	},

	"export and import": {
		{everyTenant, "operating/*/refusal of the inline handler", is("which an inline projection would miss"), "only Store.Import can run inline handlers"},
		{everyTenant, "operating/*/discard again", is("needed"), "a file has no dead letters, so each projection tries every event"},
		{target, "operating/*/refusal of the history files", is(newDirectory), otherLog},
		{everyTenant, "*/views/read with an old token", is("ErrHistory"), otherLog},
		{everyTenant, "continued/idempotency/key *", is("version 2, repeated: false"), "a file has no idempotency keys"},
		{everyTenant, "continued/idempotency/refusal *", replacing("true", "false"), "a file has no idempotency keys"},
		{everyTenant, "continued/effects/* for keyed *", is("bob@example.com"), "without its key, a repeated command takes effect again"},
		{everyTenant, "continued/effects/published keyed*", is("version 2"), "without its key, a repeated command takes effect again"},
		{everyTenant, "continued/queued commands/state of keyed", is("done at version 2"), "without its key, a repeated command takes effect again"},
		{everyTenant, "continued/effects/inbox received price 1", is("once"), otherInbox},
		{everyTenant, "waiting/messaging/parked letters", is(absent), "a file has no messages"},
		{everyTenant, "*/{sagas,held timers,refused steps}/instance *", is("ErrNoInstance"), "a file has no sagas"},
		{everyTenant, "*/split orders/{instance,progress of,parts of} *", is("ErrNoInstance"), "a file has no sagas"},
		{everyTenant, "*/dropped events/{stray answer,*held start*}", is(absent), "a file has no sagas"},
		{everyTenant, "*/dropped events/events in the history", is("2"), "a file has no sagas"},
		{everyTenant, "{waiting,finished}/queued commands/state of keyed", is("ErrNoOperation"), "a file has no queued commands"},
		{everyTenant, "*/* commands/state of {bad,queued} *", is("ErrNoOperation"), "a file has no queued commands"},
		{everyTenant, "*/* commands/{error of *,requested pauses}", is(absent), "a file has no queued commands"},
		{everyTenant, "*/schedules/{firing of day 1,pause,former cron}", is(absent), "a file has no schedules, so each job starts at its next slot"},
		{everyTenant, "finished/effects/*", is(absent), unfinished},
		{everyTenant, "finished/*/* accepted", is("false"), unfinished},
		{everyTenant, "{finished,continued}/sagas/order unpaid", is("placed, billed"), unfinished},
		{everyTenant, "{finished,continued}/sagas/order held", is("placed, billed, paid"), unfinished},
	},

	"dump and restore": {},

	"adopt": {
		{target, "operating/*/refusal before finishing {messaging,letters,held timers}", is("has a dead letter"), needsOperator},
		{target, "operating/*/refusal before finishing failed commands", is("has failed: retry or dismiss it"), needsOperator},
		{target, "operating/*/refusal before finishing {sagas,split orders,refused steps,dropped events}", is("has the unfinished instance"), "waiting sagas and timers are not copied"},
		{target, "operating/*/refusal before finishing queued commands", is("queued commands: 3"), "the outbox is not copied"},
		{target, "operating/*/refusal of the history files", is(newDirectory), otherLog},
		{target, "{finished,continued}/views/read with an old token", is("ErrHistory"), otherLog},
		{target, "continued/effects/inbox received price 1", is("once"), otherInbox},
		{target, "{finished,continued}/{sagas,held timers,refused steps}/instance *", is("ErrNoInstance"), "the IDs of a saga's commands depend on the tenant"},
		{target, "{finished,continued}/split orders/{instance,progress of,parts of} *", is("ErrNoInstance"), "the IDs of a saga's commands depend on the tenant"},
		{target, "{finished,continued}/dropped events/stray answer", is(absent), "the history of a saga is not copied"},
		{target, "finished/queued commands/state of keyed", is("ErrNoOperation"), otherOperationID},
		{target, "{finished,continued}/* commands/state of {bad *,queued behind,queued while paused}", is("ErrNoOperation"), otherOperationID},
		{target, "{finished,continued}/* commands/error of *", is(absent), otherOperationID},
		{target, "continued/queued commands/the same key gives the same operation", is("false"), otherOperationID},
		{target, "{finished,continued}/schedules/firing of day 1", is(absent), "each job starts at its next slot"},
	},

	"move": {
		{target, "continued/effects/inbox received price 1", is("once"), otherInbox},
	},
}

// Reasons that several rows share.
const (
	otherLog         = "a position has a meaning only in its own log"
	otherInbox       = "the new store has its own topics, whose inbox knows no versions yet"
	otherOperationID = "the ID of an operation depends on its tenant, so finished operations are not copied"
	needsOperator    = "only an operator can decide what becomes of it"
	unfinished       = "an export is no backup: the source's unfinished work does not continue in the target"
)
