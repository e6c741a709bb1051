//! Tests that a command at a terminal behaves the same with and without the supervisor.

use coracle_test_support::wait;
use rustix::process::Signal;

use super::fixture::{Scene, children, gone, is_stopped, parent, send, status};
use super::shell::{CTRL_C, CTRL_Z, Shell};

const ASK: &str = "echo asking; read answer </dev/tty; echo got-$answer";

#[tokio::test]
async fn background_supervisor_runs_until_the_command_needs_the_terminal() {
    let fixture = Scene::new().await;
    let Some(mut shell) = Shell::open(&fixture).await else { return };
    fixture.script("ask", ASK);
    for line in ["lock x --ttl 5m", "service register web --port 80"] {
        shell.keys(&format!("coracle {line} -- true &\n"));
        shell.shows("Done").await;
        shell.keys(&format!("coracle {line} -- ./ask &\n"));
        shell.shows("Stopped").await;
        shell.keys("fg; echo code=$?\nyes\n");
        shell.shows("got-yes").await;
        shell.shows("code=0").await;
    }
}

#[tokio::test]
async fn a_script_gets_the_terminal_back_as_it_was() {
    let fixture = Scene::new().await;
    let Some(mut shell) = Shell::open(&fixture).await else { return };
    fixture.script("ask", ASK);
    fixture.script(
        "script",
        "was=$(stty -g); coracle lock x -- sh -c 'stty raw -echo; kill -9 $$'; [ $was = $(stty -g) ] && ./ask
         coracle lock x -- sh -c 'stty -echo; ./job'; ./step; [ $was = $(stty -g) ] && ./ask",
    );
    shell.keys("./script\n");
    shell.shows("asking").await;
    shell.keys("one\n");
    shell.shows("got-one").await;
    // Repeat for the watchdog process.
    let mut supervisor = fixture.pid("step.pid").await;
    while status(supervisor, "Name").as_deref() != Some("coracle") {
        supervisor = parent(supervisor).expect("a parent");
    }
    let children = children(supervisor);
    send(supervisor, Signal::KILL);
    for child in children {
        gone(child).await;
    }
    fixture.run("touch go").await;
    shell.keys("two\n");
    shell.shows("got-two").await;
}

#[tokio::test]
async fn ctrl_z_suspends_all_and_ctrl_c_ends_all() {
    let fixture = Scene::new().await;
    let Some(mut shell) = Shell::open(&fixture).await else { return };
    // The terminal belongs to the command in the first case, and to the supervisor in the second.
    for redirection in ["", ">/dev/null"] {
        fixture.run("rm -f step.pid").await;
        shell.keys(&format!("coracle lock x --ttl 5m -- ./job {redirection}\n"));
        let step = fixture.pid("step.pid").await;
        shell.keys(CTRL_Z);
        shell.shows("Stopped").await;
        wait::until("the step is stopped", async || is_stopped(step)).await;
        shell.keys("fg; echo code=$?\n");
        wait::until("the step resumes", async || !is_stopped(step)).await;
        shell.keys(CTRL_C);
        shell.shows("code=130").await;
        fixture.run("coracle lock x --wait 0 -- true").await;
    }
}

#[tokio::test]
async fn command_suspended_beyond_its_ttl_does_not_resume() {
    let fixture = Scene::new().await;
    let Some(mut shell) = Shell::open(&fixture).await else { return };
    fixture.script("ask", "trap 'echo >continued' CONT; echo asking; read answer");
    shell.keys("coracle lock x --ttl 3s -- ./ask\n");
    shell.shows("asking").await;
    shell.keys(CTRL_Z);
    shell.shows("Stopped").await;
    fixture.run("coracle lock x -- true").await;
    shell.keys("fg; echo code=$?\n");
    shell.shows("code=125").await;
    assert!(!fixture.path("continued").exists());
}

/// The shell resumes the job to kill it. The command could then read from the background and suspend the job again.
#[tokio::test]
async fn a_suspended_job_can_be_killed() {
    let fixture = Scene::new().await;
    let Some(mut shell) = Shell::open(&fixture).await else { return };
    shell.keys("coracle lock x --ttl 5m -- cat &\n");
    shell.shows("Stopped").await;
    shell.keys("kill %1\n");
    shell.shows("Exit 143").await;
    fixture.run("coracle lock x --wait 0 -- true").await;
}

#[tokio::test]
async fn terminal_goes_to_the_pipeline_process_that_reads_it() {
    let fixture = Scene::new().await;
    let Some(mut shell) = Shell::open(&fixture).await else { return };
    fixture.script("first", "read answer; echo $answer; ./job");
    fixture.script("pager", "read line; read key </dev/tty; echo got-$line-$key; touch go");
    shell.keys("coracle lock x -- ./first | ./pager; echo code=$?\none\ntwo\n");
    shell.shows("got-one-two").await;
    shell.shows("code=0").await;
    shell.keys("echo got-$(coracle lock x -- head -n 1)\nthree\n");
    shell.shows("got-three").await;
    fixture.script("editor", "head -n 1 >$1");
    shell.keys("VISUAL=./editor coracle kv edit a; echo got-$(coracle kv get a -o raw)\nfour\n");
    shell.shows("got-four").await;
}

#[tokio::test]
async fn a_closed_terminal_ends_the_command_and_frees_the_lock() {
    let fixture = Scene::new().await;
    let Some(mut shell) = Shell::open(&fixture).await else { return };
    shell.keys("coracle lock x --ttl 5m -- ./job\n");
    let step = fixture.pid("step.pid").await;
    shell.hang_up();
    gone(step).await;
    fixture.run("coracle lock x -- true").await;
}
