"""An optional application that stores tasks and their results in the database, for backends with the option RESULTS."""
