// Package simulation tests the whole engine through its public API. It runs several buses in
// virtual time, in scenarios that a seed draws. See docs/internals/fault-testing.md for how to run it.
//
// A seed fixes the scenario, but not the scheduling of goroutines, so a check must hold for every
// legal schedule. Each exception that a check allows must be in the manual.
//
// The test files have these jobs:
//
//   - Drawing: scenario, options, middleware, messages and events. The last four each have a
//     table, to which a new feature adds a row.
//   - The environment: world, process, database, broker and longstop.
//   - The application: publisher, republish, handler, transaction, tracker, sharing, saga, schedule and operator.
//   - Checking: history records what happens, and the files named check judge it.
//
// Releases that change subscriptions have a smaller world of their own: plan draws them, fleet deploys
// them, and check_plan judges the result. So have processes that each run a memqueue: jobplan draws them, and
// jobs runs and judges them. The file retries has all of that for operators' retries beside traffic, and
// siblingrepairs for bulk changes and retries among siblings.
package simulation
