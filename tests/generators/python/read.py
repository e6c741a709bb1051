"""Reads the responses of a newer server with the models that datamodel-code-generator has generated."""

import json
from pathlib import Path

import models

REVISION = 1798293627000002


def response(name):
    return json.loads(Path("..", "responses", f"{name}.json").read_text())


problem = models.Problem.model_validate(response("problem"))
assert (problem.code.root, problem.retry.root) == ("future_code", "future_retry"), problem
assert problem.blockers[0].token == REVISION - 1, problem
assert problem.model_extra == {"future_field": 7}, problem

acquired = models.Acquired.model_validate(response("acquired"))
assert (acquired.token, acquired.mode.root) == (REVISION, "future_mode"), acquired

change, future, bye = (models.EntryFrame.model_validate(frame).root for frame in response("frames"))
assert isinstance(change.root, models.ChangeFrame), change
assert (change.root.revision, change.root.events[0].op) == (REVISION, "future_op"), change
assert isinstance(future, models.UnknownFrame) and future.type == "future_frame", future
assert isinstance(bye.root, models.ByeFrame) and bye.root.reason.root == "future_reason", bye

# A numbered class comes from a schema that has no name.
numbered = [name for name in vars(models) if name[-1].isdigit()]
assert not numbered, numbered
