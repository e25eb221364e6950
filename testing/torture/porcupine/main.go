// Command porcupine checks with Porcupine whether a history of transactions is strictly serializable.
//
//	porcupine [-timeout 60s] [-html FILE] history-transactions.jsonl
//
// It is a second opinion on testing/lincheck/src/transactions, which describes the file. The two share neither code nor
// method: that one derives the order from the reads, while Porcupine searches for it.
//
// It exits with 0 if the history is strictly serializable, and with 1 if it is not. It exits with 2 if the input is
// invalid, or at the timeout.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"time"

	"github.com/anishathalye/porcupine"
)

var (
	errRefused = errors.New("not strictly serializable")
	errTimeout = errors.New("undecided: the search has timed out")
)

func main() {
	timeout := flag.Duration("timeout", time.Minute, "time after which the history is undecided")
	html := flag.String("html", "", "file in which to draw the transactions that no order fits")
	flag.Parse()
	if flag.NArg() != 1 {
		flag.Usage()
		os.Exit(2)
	}
	if err := checkFile(flag.Arg(0), *timeout, *html); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(exitCode(err))
	}
	fmt.Println("strictly serializable")
}

func exitCode(err error) int {
	if errors.Is(err, errRefused) {
		return 1
	}
	return 2
}

func checkFile(path string, timeout time.Duration, html string) error {
	history, err := readHistory(path)
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	deadline := time.Now().Add(timeout)
	for _, group := range independentGroups(operations(history), appendedKeys(history)) {
		// To Porcupine, a timeout of 0 means none.
		result, info := porcupine.CheckOperationsVerbose(model, group, max(time.Until(deadline), 1))
		switch result {
		case porcupine.Ok:
		case porcupine.Illegal:
			return refusal(group, info, html)
		default:
			return errTimeout
		}
	}
	return nil
}

func refusal(group []porcupine.Operation, info porcupine.LinearizationInfo, html string) error {
	longest := 0
	for _, order := range info.PartialLinearizations()[0] {
		longest = max(longest, len(order))
	}
	err := fmt.Errorf("%w: no order fits more than %d of the %d transactions that share keys with line %d",
		errRefused, longest, len(group), group[0].Input.(transaction).line)
	if html == "" {
		return err
	}
	if drawErr := porcupine.VisualizePath(model, info, html); drawErr != nil {
		return errors.Join(err, drawErr)
	}
	return fmt.Errorf("%w; see %s", err, html)
}
