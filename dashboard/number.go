package dashboard

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/capbus/gocap/operator"
)

// number formats a count, an amount or a rate with thousands separators. Both languages use commas.
func number(value any) string {
	if count, ok := value.(*int); ok {
		value = *count
	}
	text := fmt.Sprint(value)
	digits := len(text) - len(strings.TrimLeft(text, "0123456789"))
	for i := digits - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

// withSeparators applies number to the counts among the arguments of a text.
func withSeparators(args []any) []any {
	args = slices.Clone(args)
	for i, arg := range args {
		switch arg.(type) {
		case int, int64, operator.Amount:
			args[i] = formattedNumber(number(arg))
		}
	}
	return args
}

// formattedNumber is a text that the verb %d accepts.
type formattedNumber string

// Format implements fmt.Formatter.
func (n formattedNumber) Format(w fmt.State, _ rune) { _, _ = io.WriteString(w, string(n)) }
