// Package account defines the account aggregate, which tracks balances and accepts or refuses postings. An account's
// terms are the restrictions chosen for it. The only one is NeverBelowZero.
//
//	accounts := aggregate.NewRepository(store, account.Type)
//	_, err := accounts.Handle(ctx, "assets:cash", account.Open{NeverBelowZero: true}.Decide)
//
// An account sees only its own postings. Package entry checks that an entry balances, and package book stores its
// postings atomically.
//
// # Guarantees
//
//   - Amounts are exact. An account refuses a posting that would take its turnover in that commodity beyond 19 digits.
//     Every sum of its postings, such as one day's total, is therefore exact too.
//   - While its terms include NeverBelowZero, an account has no negative balance in any commodity.
//
// # Errors
//
//	ErrNotOpen           the account has not been opened
//	ErrBelowZero         the posting or the new terms would leave a forbidden negative balance
//	ErrTooManyDigits     the account's turnover would exceed 19 digits
//	ErrOtherTerms        the account is already open with different terms
package account
