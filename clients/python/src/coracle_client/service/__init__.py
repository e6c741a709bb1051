"""Service discovery: registering instances, and picking one to call."""
