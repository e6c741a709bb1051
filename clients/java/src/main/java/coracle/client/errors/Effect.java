package coracle.client.errors;

/** Whether a call that failed may nevertheless have changed something. */
public enum Effect {
    /** The call changed nothing, and never will. */
    NONE,
    /** The call may have been applied, or may still be. */
    UNKNOWN
}
