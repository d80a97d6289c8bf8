// Package shopspring tests Daybook with the latest release of shopspring/decimal, which the main module does not require.
package shopspring
