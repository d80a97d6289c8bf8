// Package audit reconciles a shop's stock and money. It builds every aggregate from the event log, and compares the
// aggregates with each other and with the payment provider's records. It reads nothing of the saga's own state.
//
//	books, err := audit.Read(ctx, store)
//	bookings, err := paymentProvider.Bookings(ctx)
//	faults := books.Faults(bookings) // empty if everything matches
//
// A difference of one cent, item, parcel, label, withdrawal, invoice, mail or answer to a cancellation is a fault.
package audit
