// Package audit reconciles a shop's stock and money. It builds every aggregate from the event log, and compares the
// aggregates with each other and with the payment provider's records.
//
//	books, err := audit.Read(ctx, store)
//	bookings, err := paymentProvider.Bookings(ctx)
//	faults := books.Faults(bookings) // empty if everything matches
//
// A difference of one cent, item, parcel, invoice or mail is a fault.
package audit
