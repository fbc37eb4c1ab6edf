/**
 * Sets the usual umask before each test file. Many commands restrict it, and test files that share a
 * process would otherwise depend on their order.
 */
process.umask(0o022);
